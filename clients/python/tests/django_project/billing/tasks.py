from asgiref.sync import sync_to_async
from mysite.jobs import app
from shop.tasks import select_one

from billing.models import Invoice


@app.task(max_attempts=1)
def app_query(then_break: bool = False) -> int:
    return select_one(then_break)


@app.task(max_attempts=1)
async def app_query_async(then_break: bool = False) -> int:
    return await sync_to_async(select_one)(then_break)


@app.periodic("0 0 1 1 *")
def model_name() -> str:
    return Invoice.__name__
