"""The application's tables, and its connection to Holdfast."""

import os

from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from holdfast_sdk import Holdfast
from holdfast_sdk.sqlalchemy import AsyncDatabase

engine = create_async_engine(os.environ.get("DATABASE_URL", "sqlite+aiosqlite:///support.db"))
sessions = async_sessionmaker(engine)
app = Holdfast()
db = AsyncDatabase(app, sessions)


class Base(DeclarativeBase):
    pass


class Ticket(Base):
    __tablename__ = "tickets"

    id: Mapped[str] = mapped_column(primary_key=True)  # also the ID of its job
    message: Mapped[str]


class Refund(Base):
    __tablename__ = "refunds"

    id: Mapped[int] = mapped_column(primary_key=True)
    order: Mapped[str]
    cents: Mapped[int]
