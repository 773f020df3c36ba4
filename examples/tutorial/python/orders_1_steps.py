# orders.py
from shop import Order, app, charge, reserve

from holdfast_sdk import Run


@app.workflow("order")
async def process_order(run: Run, order: Order) -> str:
    await run.step("reserve", reserve, order)
    return await run.step("charge", lambda: charge(order, run.idempotency_key), returns=str)
