from mysite.api import task


@task(queue_name="unserved")
def stray():
    pass
