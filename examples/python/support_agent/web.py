"""The HTTP API: customers chat through `useChat`, and the staff approves refunds."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Annotated, Any

from fastapi import Body, Depends, FastAPI, Header, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from fastapi.sse import EventSourceResponse
from pydantic import BaseModel, Field
from sqlalchemy import select
from store import Message, app, db, sessions
from support_worker import Input, support

from holdfast_sdk import ClusterError, JobFailedError
from holdfast_sdk.chat import follow_turn

api = FastAPI()

ID = r"^[A-Za-z0-9_-]{1,64}$"
User = Annotated[str, Header(alias="X-User", pattern=ID)]  # replace this with your login


class ChatRequest(BaseModel):
    id: str = Field(pattern=ID)
    messages: list[Any] = Field(min_length=1)
    trigger: str = "submit-message"


async def find_chat(user: str, chat: str) -> Sequence[Message]:
    """Every route finds its chat here, and thus only among the user's own."""
    async with sessions() as session:
        query = select(Message).filter_by(user=user, chat=chat).order_by(Message.position)
        return (await session.scalars(query)).all()


async def own_chat(user: User, chat: str) -> Sequence[Message]:
    if messages := await find_chat(user, chat):
        return messages
    raise HTTPException(404, "You have no such chat.")


Chat = Annotated[Sequence[Message], Depends(own_chat)]


async def accept(user: User, request: ChatRequest) -> Message:
    """Takes only the last message, because the page could forge its history."""
    match request.messages[-1]:
        case {"role": "user", "id": str(id), "parts": [{"text": str(text)}]} if (
            len(id) <= 100 and 0 < len(text) <= 4000
        ):
            new = Message(user=user, chat=request.id, id=id, text=text)
        case _:
            raise HTTPException(422, "Send a text of 1 to 4,000 characters.")
    chat = await find_chat(user, request.id)
    message = next((each for each in chat if each.id == new.id), new)
    if message is not new and (message is not chat[-1] or message.text != new.text):
        raise HTTPException(409, "The chat has changed. Reload the page.")
    if message is new or request.trigger == "regenerate-message":
        if chat:
            await stop(chat)  # or the message could wait for days, behind an approval
        if message is not new:
            await wait_for_last_save(message.job)
        await submit(message)
    await db.delivered(message.job, timeout=30)
    return message


async def wait_for_last_save(job: str) -> None:
    """A job cannot save once it is replaced, and the new one has to know all of its tool calls."""
    try:
        with suppress(JobFailedError):
            await app.result(job, timeout=30)
    except ClusterError as error:
        if error.code != "NotFound":  # retention has deleted the job
            raise


async def submit(message: Message) -> None:
    user, chat = message.user, message.chat
    async with sessions.begin() as session:  # stores both the message and its job, or neither
        session.add(message)
        await session.flush()
        message.job = await db.submit(
            session,
            support,
            Input(user, chat, message.position),
            serial_key=f"chat/{user}/{chat}",
            labels={"user": user, "chat": chat},
        )


async def running_jobs(last: Message) -> list[str]:
    with suppress(ClusterError):  # retention may have deleted the job
        await db.delivered(last.job, timeout=30)
    labels = {"user": last.user, "chat": last.chat}
    return [job.id async for job in app.jobs(kind=support, labels=labels)]


async def own_turn(messages: Chat, job: str) -> Message:
    """The job's ID comes from the page, so it counts only within the user's chat."""
    for message in messages:
        if message.job == job:
            return message
    raise HTTPException(404, "The chat has no such reply. Reload the page.")


def follow(message: Message) -> AsyncIterator[Any]:
    key = f"spending/{message.user}"
    return follow_turn(app, message.job, user_approves=False, spending_key=key)


@api.post("/api/chat", response_class=EventSourceResponse)
async def send(message: Annotated[Message, Depends(accept)]) -> AsyncIterator[Any]:
    async for chunk in follow(message):
        yield chunk


@api.get("/api/chat/{chat}/replies/{job}", response_class=EventSourceResponse)
async def resume(message: Annotated[Message, Depends(own_turn)]) -> AsyncIterator[Any]:
    async for chunk in follow(message):
        yield chunk


@api.get("/api/chat/{chat}")
async def history(messages: Chat) -> dict[str, Any]:
    """Names the job of an unfinished reply, which the page can follow even if it ends meanwhile."""
    last = messages[-1]
    if last.job in await running_jobs(last):
        return {"messages": for_page(messages, without=last.job), "job": last.job}
    # The job may have saved its reply and finished since the chat was read.
    return {"messages": for_page(await find_chat(last.user, last.chat)), "job": None}


def for_page(messages: Sequence[Message], without: str | None = None) -> list[dict[str, Any]]:
    """The page gets only a reply's `parts`, because its `messages` have the errors of tools."""
    shown: list[dict[str, Any]] = []
    for each in messages:
        shown.append(
            {"id": each.id, "role": "user", "parts": [{"type": "text", "text": each.text}]}
        )
        if each.reply and each.job != without:
            shown.append({"id": each.job, "role": "assistant", "parts": each.reply["parts"]})
    return shown


@api.post("/api/chat/{chat}/stop", status_code=204)
async def stop(messages: Chat) -> None:
    for job in await running_jobs(messages[-1]):
        try:
            await app.cancel(job, "the user has stopped the reply")
        except ClusterError as error:
            if error.code != "Terminal":  # the job has just finished
                raise


async def staff_only(user: User) -> None:
    if user != "staff":
        raise HTTPException(403, "Only the staff approves refunds.")


@api.get("/approvals", dependencies=[Depends(staff_only)])
async def list_approvals() -> list[dict[str, Any]]:
    return [
        {"job": each.job_id, "number": each.number, "call": each.payload, **each.labels}
        async for each in app.questions(kind=support)
    ]


@api.put("/approvals/{job}/{number}", status_code=204, dependencies=[Depends(staff_only)])
async def decide(
    job: str,
    number: Annotated[int, Path(gt=0, lt=2**64)],
    approved: Annotated[bool, Body(embed=True)],
) -> None:
    if (await app.get(job)).kind != support.kind:
        raise HTTPException(404, "There is no such refund.")
    await app.answer(job, approved, number=number)


@api.exception_handler(ClusterError)
async def cluster_error(_: Request, error: ClusterError) -> JSONResponse:
    statuses = {"NotFound": 404, "ReplayConflict": 409, "Terminal": 409}
    return JSONResponse({"detail": error.code}, statuses.get(error.code, 503))


@api.exception_handler(TimeoutError)
async def relay_or_worker_is_down(_: Request, error: TimeoutError) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)
