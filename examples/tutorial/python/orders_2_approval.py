# orders.py
from datetime import timedelta

from shop import Order, app, charge, reserve

from holdfast_sdk import Run, StepError


@app.workflow("order")
async def process_order(run: Run, order: Order) -> str:
    await run.step("reserve", reserve, order)
    if order.total > 100:
        title = f"Accept an order of {order.total}?"
        try:
            if not await run.ask("approve", bool, title=title, timeout=timedelta(days=3)):
                return "rejected"
        except StepError as error:
            if error.code == "no_answer":
                return "expired"
            raise
    return await run.step("charge", lambda: charge(order, run.idempotency_key), returns=str)
