"""No other module imports this one."""

from mysite.api import task


@task
def outside_tasks_module():
    return "found"
