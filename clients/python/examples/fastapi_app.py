"""A FastAPI application that builds reports in the background.

uvicorn fastapi_app:api                      # the web server
python -m punctual worker fastapi_app:app    # the worker
"""

from __future__ import annotations

from typing import Optional

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

import punctual

app = punctual.App("shop", queue="reports")
api = FastAPI()


class Order(BaseModel):
    customer: str
    amounts: list[int]


class Report(BaseModel):
    customer: str
    total: int


class Status(BaseModel):
    id: str
    state: str
    report: Optional[Report] = None


@app.task(max_attempts=3, timeout=60)
async def build_report(order: Order) -> Report:
    return Report(customer=order.customer, total=sum(order.amounts))


@api.post("/reports", status_code=202)
async def request_report(order: Order) -> Status:
    handle = await build_report.enqueue_async(order)
    return Status(id=handle.id, state="ready")


@api.get("/reports/{report_id}")
async def get_report(report_id: str) -> Status:
    try:
        execution = await build_report.async_handle(report_id).execution()
    except punctual.Refused as error:
        if error.status in (404, 422):
            raise HTTPException(404, "no such report") from error
        raise
    if execution["kind"] != build_report.name:
        raise HTTPException(404, "no such report")
    return Status.model_validate({"id": report_id, "state": execution["state"], "report": execution["result"]})


@api.exception_handler(punctual.Unavailable)
async def scheduler_unavailable(request: Request, error: punctual.Unavailable) -> JSONResponse:
    return JSONResponse({"detail": "try again later"}, 503)
