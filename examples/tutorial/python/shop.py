# shop.py
import asyncio
import os

from pydantic import BaseModel

from holdfast_sdk import Holdfast

app = Holdfast()


class Order(BaseModel):
    items: list[str]
    total: int


async def reserve(order: Order) -> None:
    print(f"reserving {', '.join(order.items)}")


async def charge(order: Order, key: str) -> str:
    print(f"charging {order.total} with the key {key}")
    if os.environ.get("CRASH"):
        os._exit(1)
    return f"paid {order.total}"


async def book_parcel(item: str) -> None:
    print(f"booking {item}")
    await asyncio.sleep(0.5)
    print(f"booked {item}")


async def check_fraud(order: Order) -> None:
    print(f"checking an order of {order.total} for fraud")
