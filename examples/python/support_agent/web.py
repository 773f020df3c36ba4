"""The HTTP API: customers open tickets and read replies, and the staff approves refunds."""

from collections.abc import AsyncIterator
from typing import Annotated, Any

from fastapi import Body, Depends, FastAPI, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from fastapi.sse import EventSourceResponse
from store import Ticket, app, db, sessions
from support_worker import support

from holdfast_sdk import ClusterError, Transcript

api = FastAPI()


# region submit
@api.post("/tickets", status_code=202)
async def open_ticket(
    message: Annotated[str, Body(embed=True, max_length=100_000)],
) -> dict[str, str]:
    async with sessions.begin() as session:  # stores both the ticket and its job, or neither
        job_id = await db.submit(session, support, message)
        session.add(Ticket(id=job_id, message=message))
    return {"id": job_id}


# endregion


async def job_of(ticket: str) -> str:
    async with sessions() as session:
        if await session.get(Ticket, ticket) is None:
            raise HTTPException(404, "no such ticket")
    return await db.delivered(ticket, timeout=30)


TicketJob = Annotated[str, Depends(job_of)]


# region stream
@api.get("/tickets/{ticket}/reply", response_class=EventSourceResponse)
async def follow_reply(job: TicketJob) -> AsyncIterator[str]:
    """Sends the reply so far whenever it changes, until the job has finished."""
    reply = Transcript()
    async for chunk in app.follow(job, "reply"):
        reply.add(chunk)
        yield str(reply)


# endregion


@api.get("/tickets/{ticket}")
async def get_ticket(job: TicketJob) -> dict[str, Any]:
    found = await app.get(job)
    return {"state": found.state, "error": found.error_code, "usage": found.usage}


@api.get("/approvals")
async def list_approvals() -> list[dict[str, Any]]:
    return [
        {"ticket": each.job_id, "number": each.number, "call": each.payload}
        async for each in app.questions(kind=support)
    ]


@api.put("/tickets/{ticket}/approvals/{number}", status_code=204)
async def decide(
    job: TicketJob,
    number: Annotated[int, Path(gt=0, lt=2**64)],
    approved: Annotated[bool, Body(embed=True)],
) -> None:
    await app.answer(job, approved, number=number)


@api.exception_handler(ClusterError)
async def cluster_error(_: Request, error: ClusterError) -> JSONResponse:
    statuses = {"NotFound": 404, "ReplayConflict": 409, "Terminal": 409}
    return JSONResponse({"detail": error.message}, statuses.get(error.code, 503))


@api.exception_handler(TimeoutError)
async def relay_is_down(_: Request, error: TimeoutError) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)
