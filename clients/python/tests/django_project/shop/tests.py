from mysite.api import task


@task
def only_in_tests():
    pass


raise AssertionError("a worker must not import tests")
