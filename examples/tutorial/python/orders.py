# orders.py
from datetime import timedelta

from shipping import ship
from shop import Order, app, charge, check_fraud, reserve

from holdfast_sdk import Run, StepError


@app.workflow("order", version=2)
async def process_order(run: Run, order: Order) -> str:
    if run.handler_version >= 2:
        await run.step("check fraud", check_fraud, order)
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
    receipt = await run.step("charge", lambda: charge(order, run.idempotency_key), returns=str)
    await run.all([run.spawn(f"ship {i}", ship, item) for i, item in enumerate(order.items)])
    return receipt
