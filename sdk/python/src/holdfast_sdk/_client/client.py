"""Submits, reads and steers jobs."""

import asyncio
import contextlib
import contextvars
import os
import secrets
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple, Unpack, overload

from .._errors import ClusterError, JobFailedError, ProxyError
from .._jobs.amounts import valid_amounts, valid_flag
from .._jobs.chunks import StreamChunk, StreamToken
from .._jobs.job import Job, job_of
from .._jobs.middleware import Middleware, Operation, surround
from .._jobs.options import In, JobDefinition, JobOptions, Out, check_input, definition_of, job_spec
from .._jobs.questions import OpenQuestion, open_question_of, question_filter
from .._runtime import io
from .._runtime.lazy import Lazy
from .._transport import large as _large
from .._transport.credentials import Credentials, File
from .._transport.registry import Listing, Registry
from .._transport.sharing import Sharing
from .._transport.transport import CHECK_VARIABLE, MAX_BATCH_BYTES, Transport, backoffs
from .._values.codec import (
    Duration,
    Large,
    Message,
    decode,
    dumps,
    encode,
    milliseconds,
    seconds,
)
from .._values.round_trip import check_foreign, log_once
from . import repair
from .limits import Limits, SyncLimits
from .listing import JobFilter, QueueStatus, job_message, list_jobs, queue_of
from .locks import Lock, LockObserver, LockOptions, LockStatus, lock_listing
from .schedules import Schedules, SyncSchedules

_DEV_NODES = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
_MAX_SUBMISSIONS = 1000
_AWAIT_SECONDS = 10
_EXECUTE_SECONDS = 1
"""Short, because a submit is not acknowledged until its wait has ended."""
_ID_LETTERS = "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ"


class Submission[Out = Any]:
    """The arguments of one `submit`, for `submit_many`.

    Its ID is fixed when it is created, so submitting it again after an error is safe.
    """

    def __init__(
        self, job: JobDefinition[In, Out] | str, input: In, **options: Unpack[JobOptions]
    ) -> None:
        definition = definition_of(job)
        self._result_type = definition.result_type
        self._spec = job_spec(definition, input, options)
        if definition.input_type is not Any:
            data = self._spec.get("large_input") or self._spec["input"]
            decode(data, definition.input_type)  # or the job would fail in a worker
        check_input(definition, input, self._spec)
        self._spec["id"] = self._spec.get("id") or _new_id(definition.kind)


class _Outgoing(NamedTuple):
    spec: Message
    result_type: Any
    operation: Operation


class Client:
    """The async client, which `Holdfast` extends."""

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
        token: str | None = None,
        token_file: File | None = None,
        cluster: str | None = None,
        call_timeout: Duration = 30,
        middleware: Sequence[Middleware] = (),
    ) -> None:
        """Configures the client. It connects on first use, and needs no closing.

        `nodes` are the URLs of the nodes' HTTP listeners, and default to HOLDFAST_HTTP. The TLS
        files, the token and the expected cluster ID default to HOLDFAST_TLS_CA and so on.
        `call_timeout` limits how long a call is retried while the cluster is unavailable.
        Each `middleware` takes an `Operation`, and returns a context manager to surround it with.
        """

        def connect() -> Transport:
            if check := os.environ.get(CHECK_VARIABLE):
                return Transport.for_check(check)
            secret = (token, token_file)
            if secret == (None, None):
                secret = (_env("TOKEN"), _env("TOKEN_FILE"))
            credentials = Credentials(
                tls_ca or _env("TLS_CA"),
                tls_cert or _env("TLS_CERT"),
                tls_key or _env("TLS_KEY"),
                *secret,
            )
            listed = _default_nodes() if nodes is None else nodes
            return Transport(listed, credentials, cluster or _env("CLUSTER") or "")

        self._connect = connect
        self._call_timeout = seconds(call_timeout)
        self._middleware = tuple(middleware)
        self._sharing: Sharing | None = None

    @Lazy
    def _transport(self) -> Transport:
        # Modules create their app on import, often before the environment is complete.
        return self._connect()

    @property
    def sync(self) -> SyncClient:
        """The same calls for code without an event loop."""
        return SyncClient(self)

    @property
    def limits(self) -> Limits:
        """Sets, reads and pauses concurrency limits and rate limits."""
        return Limits(self._registry)

    @property
    def schedules(self) -> Schedules:
        """Lists, pauses and triggers the cluster's cron schedules."""
        return Schedules(self._registry)

    def _registry(self) -> Registry:
        return Registry(self._transport, self._call_timeout)

    def _sharing_on(self, transport: Transport) -> Sharing:
        """Runs on the I/O thread. A fork replaces that thread's loop, and a test the transport."""
        if not self._sharing or self._sharing.owner != (transport, asyncio.get_running_loop()):
            self._sharing = Sharing(transport, self._call_timeout)
        return self._sharing

    async def submit(
        self, job: JobDefinition[In, Out] | str, input: In, **options: Unpack[JobOptions]
    ) -> Job[Out]:
        """Enqueues a job of a definition, or of the kind with this name."""
        return (await self.submit_many([Submission(job, input, **options)]))[0]

    async def execute(
        self, job: JobDefinition[In, Out] | str, input: In, **options: Unpack[JobOptions]
    ) -> Out:
        """Like `submit` followed by `result`, but a short job needs only one request.

        Canceling the call leaves the job running. Pass an `id` to make the call safe to repeat.
        """
        submission = Submission(job, input, **options)
        if self._middleware:
            with self._submitting([submission]) as (outgoing,):
                found = await self._submit_observed(outgoing, _EXECUTE_SECONDS)
            data = await self._await_submitted(found)
        else:
            data = await io.call(self._execute(submission._spec), after_turn=True)
        value: Out = decode(data, submission._result_type)
        return value

    async def _execute(self, spec: Message) -> Any:
        """Stays on the I/O thread, so the jobs of a shared submit also share their poll."""
        return await self._await_submitted(await self._submit_one(spec, _EXECUTE_SECONDS))

    async def submit_many(self, submissions: Iterable[Submission[Out]]) -> list[Job[Out]]:
        """Enqueues any number of jobs, and returns them in order. It is not atomic."""
        with self._submitting(submissions) as outgoing:
            return await self._submit(outgoing)

    @contextlib.contextmanager
    def _submitting(self, submissions: Iterable[Submission[Out]]) -> Iterator[list[_Outgoing]]:
        """Runs the middleware, in the caller's thread and context."""
        outgoing = []
        with contextlib.ExitStack() as stack:
            for each in submissions:
                spec = each._spec
                labels = dict(spec.get("labels", {}))
                operation = Operation("submit", spec["kind"], spec["id"], labels)
                if self._middleware:
                    # In one context, each submission's span would be the parent of the next.
                    context = contextvars.copy_context()
                    manager = surround(self._middleware, operation)
                    context.run(manager.__enter__)
                    stack.callback(context.run, manager.__exit__, None, None, None)
                    spec = spec | {"labels": operation.labels}
                outgoing.append(_Outgoing(spec, each._result_type, operation))
            try:
                yield outgoing
            except ClusterError as error:
                for _, _, operation in outgoing:
                    if operation.outcome != "completed":
                        operation.outcome, operation.error_code = "failed", error.code
                raise

    async def _submit(self, outgoing: list[_Outgoing]) -> list[Job[Any]]:
        if len(outgoing) == 1:
            return [job_of(await self._submit_observed(outgoing[0]), outgoing[0].result_type)]
        batches: list[list[_Outgoing]] = []
        room = 0
        for submission in outgoing:
            large = "large_input" in submission.spec  # goes alone, so that its upload is fresh
            size = MAX_BATCH_BYTES if large else len(dumps(submission.spec)) + 1
            if size > room or len(batches[-1]) == _MAX_SUBMISSIONS:
                batches.append([])
                room = MAX_BATCH_BYTES
            batches[-1].append(submission)
            room -= size
        jobs = []
        while batches:
            batch = batches.pop(0)
            try:
                response = await self._submit_batch([each.spec for each in batch])
            except ProxyError as error:
                if error.code != "TooLarge" or len(batch) == 1:
                    raise
                batches[:0] = batch[: len(batch) // 2], batch[len(batch) // 2 :]
                continue
            for (_, result_type, operation), job in zip(batch, response["jobs"], strict=True):
                operation.job_id, operation.outcome = job["id"], "completed"
                jobs.append(job_of(job, result_type))
        return jobs

    async def _submit_observed(self, outgoing: _Outgoing, wait: float = 0) -> Message:
        spec, _, operation = outgoing
        job = await self._submit_one(spec, wait)
        operation.job_id, operation.outcome = job["id"], "completed"
        return job

    async def _submit_one(self, spec: Message, wait: float) -> Message:
        async def share(transport: Transport) -> Message:
            return await self._sharing_on(transport).submits.submit(spec, wait)

        if "large_input" in spec:
            job: Message = (await self._submit_batch([spec]))["jobs"][0]
            return job
        return await io.call(share(self._transport))

    async def _submit_batch(self, specs: list[Message]) -> Message:
        if not (large := specs[0].get("large_input")):
            return await self._call("SubmitJobs", jobs=specs)
        await self._upload(large)
        try:
            return await self._call("SubmitJobs", jobs=specs)
        except ClusterError as error:
            if error.code != "NotFound":
                raise
        await self._upload(large)  # the first upload has expired
        return await self._call("SubmitJobs", jobs=specs)

    async def get(self, job: Job[Out] | str, *, input: bool = True) -> Job[Out]:
        """Returns the current state of a job. `input=False` saves downloading a large input."""
        return job_of(await self._get(job, input), _result_type_of(job))

    async def _get(self, job: Job[Any] | str, input: bool) -> Message:
        found = await self._call("GetJob", job_id=_id_of(job))
        if not input:
            found["input"] = None
        elif stored := found.get("large_input"):
            found["input"] = await self._download(stored)
        return found

    def jobs(self, **wanted: Unpack[JobFilter]) -> AsyncIterator[Job[Any]]:
        """Yields the jobs that match, by default the unfinished ones, each with its `view`.

        It fetches pages as needed. They are not one snapshot, but without an `order`, a job that
        matches throughout appears exactly once. Their `input` and `progress` are None and their
        `questions` empty, because only `get` fetches those.
        """
        return self._jobs(wanted).stream()

    def _jobs(self, wanted: JobFilter) -> Listing[Job[Any]]:
        kind = wanted.get("kind")
        result_type = kind.result_type if isinstance(kind, JobDefinition) else Any
        return list_jobs(self._registry(), wanted, result_type)

    async def queues(self) -> dict[str, QueueStatus]:
        """Counts the unfinished jobs of each kind that has any."""
        counts = (await self._call("WorkCounts"))["counts"]
        return {count["kind"]: queue_of(count) for count in counts}

    def lock(self, name: str, **options: Unpack[LockOptions]) -> Lock:
        """Returns a distributed lock, which `async with` or `with` waits for and holds.

        Waiters get it in the order of their arrival, and keep waiting during an outage. It also
        excludes the other tasks and threads of this program. It is not reentrant: a task or thread
        that would wait for itself without `max_wait` gets a RuntimeError. Locks and jobs share one
        set of IDs, so give the name a prefix, such as "locks/".
        """
        return Lock(self._registry, name, options)

    def list_locks(
        self, *, name: str = "", prefix: str = "", held: bool = False
    ) -> AsyncIterator[LockStatus]:
        """Yields the locks and slots that match all arguments, by name, with their waiters."""
        return lock_listing(self._registry(), name, prefix, held).stream()

    def observe_locks(self, *, name: str = "", prefix: str = "") -> AsyncIterator[list[LockStatus]]:
        """Yields the held locks that match, even if none, and then those whose holder has changed.

        A lock that has become free has no `holder`, and no status has waiters. An observer outlasts
        outages. It may skip states, but never goes back to an earlier one. What it yields may be
        outdated, so only holding a lock proves that a program leads.
        """
        return LockObserver(self._registry(), name, prefix).stream()

    async def result(
        self,
        job: Job[Out] | str,
        returns: type[Out] | None = None,
        *,
        timeout: Duration | None = None,
    ) -> Out:
        """Waits for a job to finish, and returns its result as `returns` or its definition's type.

        Raises JobFailedError unless the job completes, or TimeoutError, which leaves it running.
        """
        value: Out = decode(await self._await(job, timeout), returns or _result_type_of(job))
        return value

    async def signal(
        self, job: Job[Any] | str, name: str, value: object = None, *, request_id: str | None = None
    ) -> None:
        """Sends a signal, which is buffered until the job waits for it.

        The job gets one signal for each `request_id`. The default is a new one.
        """
        await self._send("SignalJob", job, value, request_id, name=name)

    async def signal_or_submit(
        self,
        job: JobDefinition[In, Out] | str,
        key: str,
        input: In,
        name: str,
        value: object = None,
        **options: Unpack[JobOptions],
    ) -> Job[Out]:
        """Signals the unfinished job with this unique key, or submits the job with that signal.

        Returns the job that has the signal, which is a `duplicate` unless this call submitted it.
        If that job completes before it has read the signal, its `successor` gets it. An `id`
        belongs to this one call, and makes it safe to repeat. While the holder of the key is being
        canceled, the call waits, and after `call_timeout` raises ClusterError with the code "Busy".
        """
        with self._submitting([_keyed_submission(job, key, input, options)]) as (outgoing,):
            return await self._signal_or_submit(outgoing, name, encode_message(value))

    async def _signal_or_submit(self, outgoing: _Outgoing, name: str, data: Any) -> Job[Any]:
        spec, result_type, operation = outgoing
        deadline, delays = io.now() + self._call_timeout, backoffs()
        while True:
            try:
                job = await self._call("SignalOrSubmitJob", job=spec, name=name, value=data)
                break
            except ClusterError as error:
                if error.code != "Busy" or io.now() >= deadline:
                    raise
            await asyncio.sleep(next(delays))
        operation.job_id, operation.outcome = job["id"], "completed"
        return job_of(job, result_type)

    async def questions(
        self,
        *,
        kind: JobDefinition[Any, Any] | str | None = None,
        labels: Mapping[str, str] | None = None,
        job: Job[Any] | str | None = None,
    ) -> AsyncIterator[OpenQuestion]:
        """Yields the open questions of the jobs that match all arguments, oldest first."""
        wanted = question_filter(kind, labels, None if job is None else _id_of(job))
        token: str | None = ""
        while token is not None:
            questions, token = await self._list_questions(wanted, token)
            for question in questions:
                yield question

    async def _list_questions(
        self, wanted: Message, token: str
    ) -> tuple[list[OpenQuestion], str | None]:
        """Returns a page, which may be empty, and the token of the next one if there is any."""
        page = await self._call("ListQuestions", filter=wanted, page={"token": token})
        return list(map(open_question_of, page["questions"])), page["next_page_token"] or None

    @overload
    async def answer(
        self, job: OpenQuestion, value: object, *, request_id: str | None = None
    ) -> None: ...
    @overload
    async def answer(
        self,
        job: Job[Any] | str,
        value: object,
        *,
        number: int = 0,
        name: str = "",
        request_id: str | None = None,
    ) -> None: ...
    async def answer(
        self,
        job: Job[Any] | str | OpenQuestion,
        value: object,
        *,
        number: int = 0,
        name: str = "",
        request_id: str | None = None,
    ) -> None:
        """Answers a listed question, or a job's with this number or name, or else its only one.

        Raises ClusterError with the code "ReplayConflict" if no such question is open or its
        deadline has passed, with "PermissionDenied" if the caller is not among its approvers, and
        with "PayloadRejected" if the value does not match the schema of a validated one.
        """
        job, which = _addressee(job, number, name)
        await self._send("AnswerJob", job, value, request_id, **which)

    async def cancel(self, job: Job[Any] | str, reason: str = "") -> None:
        """Requests the cancellation of a job and its children."""
        await self._call("CancelJob", job_id=_id_of(job), reason=reason)

    async def continue_job(
        self,
        job: Job[Out] | str,
        *,
        from_step: str | None = None,
        rerun: Sequence[str] | None = None,
        force: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        """Resumes a failed, canceled or abandoned job after its last completed step.

        `from_step` is the path of a step, which runs again with everything after it.
        `rerun` has the paths of a workflow's failed calls, in which `*` matches any text. They run
        again even if the workflow has handled their errors, and all results and idempotency keys
        are kept. An exact path may also be that of a later step that has finished.
        The cluster rejects a repair that could resume work that was undone, or repeat an effect,
        with a ClusterError that says why. `force` overrides that.
        `include_once` also reruns at-most-once jobs and steps, which may repeat their effects.
        """
        names = None if rerun is None else repair.rerun_message(rerun)
        how = {"from": from_step, "rerun": names, "include_once": include_once, "reason": reason}
        record = await repair.continue_job(self._registry(), _id_of(job), how, force)
        return job_of(job_message(record), _result_type_of(job))

    async def restart(
        self,
        job: Job[Out] | str,
        *,
        force: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        """Like `continue_job`, but discards all that the job has recorded."""
        how = {"restart": True, "include_once": include_once, "reason": reason}
        record = await repair.continue_job(self._registry(), _id_of(job), how, force)
        return job_of(job_message(record), _result_type_of(job))

    async def retry(
        self,
        job: Job[Out] | str,
        *,
        again: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        """Makes a waiting job ready now, or returns a copy of a finished one, under a new ID.

        The copy runs every step again, with new idempotency keys, so prefer `continue_job`. It
        needs `again` if that repeats a finished step or child, and `include_once` if it repeats an
        at-most-once job or step. Of the signals, it gets only those of `signal_or_submit`, and a
        warning is logged if others are unread. If the work has completed, or is running in a copy
        or in the continued original, that job is returned as a `duplicate`, unless `again` is set.
        """
        response = await self._call(
            "RetryJob",
            job_id=_id_of(job),
            again=valid_flag("again", again),
            include_once=valid_flag("include_once", include_once),
            reason=reason,
            request_id=secrets.token_hex(16),
        )
        for warning in response["warnings"]:
            io.log.warning("retry of %s: %s", _id_of(job), warning)
        return job_of(response["job"], _result_type_of(job))

    async def raise_budget(
        self, job: Job[Any] | str, add: Mapping[str, int], *, request_id: str | None = None
    ) -> None:
        """Adds each amount to the nearest budget of a job that has its unit.

        The budget is raised once for each `request_id`. The default is a new one.
        """
        amounts, request_id = valid_amounts("add", add), request_id or secrets.token_hex(16)
        await self._call("RaiseBudget", process_id=_id_of(job), add=amounts, request_id=request_id)

    async def follow(
        self, job: Job[Any] | str, name: str, *, cursor: str = ""
    ) -> AsyncIterator[StreamChunk]:
        """Yields the chunks of an output stream after `cursor`, until the job has finished.

        It fails over between nodes. After a ClusterError, resume with the last chunk's cursor.
        """
        ended = False
        while not ended:
            chunks, cursor, ended = await self._read_stream(job, name, cursor)
            for chunk in chunks:
                yield chunk

    async def stream_token(
        self, job: Job[Any] | str, name: str, *, ttl: Duration = 300
    ) -> StreamToken:
        """Creates a token with which a browser can follow one stream, for up to an hour."""
        created = await self._call(
            "CreateStreamToken", job_id=_id_of(job), stream=name, ttl_ms=milliseconds(ttl)
        )
        expires_at = datetime.fromtimestamp(created["expires_at_ms"] / 1000, UTC)
        return StreamToken(created["token"], expires_at)

    async def _read_stream(
        self, job: Job[Any] | str, name: str, cursor: str
    ) -> tuple[list[StreamChunk], str, bool]:
        wait = milliseconds(_AWAIT_SECONDS)
        page = await self._call(
            "ReadStream", job_id=_id_of(job), stream=name, cursor=cursor, wait_ms=wait
        )
        chunks = [
            StreamChunk(each["text"], each["source"], each["reset"], each["gap"], each["cursor"])
            for each in page["chunks"]
        ]
        return chunks, page["cursor"], page["state"] != "running"

    async def _upload(self, value: Large) -> None:
        await io.call(_large.upload(self._transport, value, self._call_timeout))

    async def _download(self, stored: Message) -> Large:
        return await io.call(_large.download(self._transport, stored, self._call_timeout))

    async def _await(self, job: Job[Any] | str, timeout: Duration | None) -> Any:
        deadline = io.now() + (float("inf") if timeout is None else seconds(timeout))

        async def poll(transport: Transport) -> Message:
            while True:
                # Polls end on whole seconds, so waits that began apart share their next one.
                now = io.now()
                wait = max(0, min(_AWAIT_SECONDS - now % 1, deadline - now))
                found = await self._sharing_on(transport).awaits.poll(_id_of(job), wait)
                if found["state"] != "running" or io.now() >= deadline:
                    return found

        found = await io.call(poll(self._transport))
        if found["state"] == "running":
            raise TimeoutError(f"job {found['id']} is still running")
        return await self._result_of(found)

    async def _await_submitted(self, found: Message) -> Any:
        try:
            if found["state"] == "running":
                return await self._await(found["id"], None)
            return await self._result_of(found)
        except ClusterError as error:
            error.definite = False  # the job is stored, so repeating `execute` could run it twice
            raise

    async def _result_of(self, found: Message) -> Any:
        state = found["state"]
        if state == "completed":
            stored = found.get("large_result")
            return await self._download(stored) if stored else found.get("result")
        error = found.get("error", {})
        code = error.get("code") or state
        raise JobFailedError(found["id"], state, code, error.get("message", ""))

    async def _send(
        self, method: str, job: Job[Any] | str, value: object, request_id: str | None, **to: object
    ) -> None:
        request_id = request_id or secrets.token_hex(16)
        await self._call(
            method, job_id=_id_of(job), value=encode_message(value), request_id=request_id, **to
        )

    async def _call(self, method: str, **request: object) -> Message:
        return await io.call(self._transport.call(method, request, self._call_timeout))


class SyncClient:
    """The blocking form of each call of `Holdfast`, from `Holdfast.sync`. It is thread-safe."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.limits = SyncLimits(client.limits)
        self.schedules = SyncSchedules(client.schedules)

    def submit(
        self, job: JobDefinition[In, Out] | str, input: In, **options: Unpack[JobOptions]
    ) -> Job[Out]:
        return self.submit_many([Submission(job, input, **options)])[0]

    def execute(
        self, job: JobDefinition[In, Out] | str, input: In, **options: Unpack[JobOptions]
    ) -> Out:
        client = self._client
        with client._submitting([Submission(job, input, **options)]) as (outgoing,):
            found = io.block_on(client._submit_observed(outgoing, _EXECUTE_SECONDS))
        value: Out = decode(io.block_on(client._await_submitted(found)), outgoing.result_type)
        return value

    def submit_many(self, submissions: Iterable[Submission[Out]]) -> list[Job[Out]]:
        with self._client._submitting(submissions) as outgoing:
            return io.block_on(self._client._submit(outgoing))

    def get(self, job: Job[Out] | str, *, input: bool = True) -> Job[Out]:
        return job_of(io.block_on(self._client._get(job, input)), _result_type_of(job))

    def jobs(self, **wanted: Unpack[JobFilter]) -> Iterator[Job[Any]]:
        return iter(self._client._jobs(wanted))

    def queues(self) -> dict[str, QueueStatus]:
        return io.block_on(self._client.queues())

    def lock(self, name: str, **options: Unpack[LockOptions]) -> Lock:
        return self._client.lock(name, **options)

    def list_locks(
        self, *, name: str = "", prefix: str = "", held: bool = False
    ) -> Iterator[LockStatus]:
        return iter(lock_listing(self._client._registry(), name, prefix, held))

    def observe_locks(self, *, name: str = "", prefix: str = "") -> Iterator[list[LockStatus]]:
        return iter(LockObserver(self._client._registry(), name, prefix))

    def result(
        self,
        job: Job[Out] | str,
        returns: type[Out] | None = None,
        *,
        timeout: Duration | None = None,
    ) -> Out:
        data = io.block_on(self._client._await(job, timeout))
        value: Out = decode(data, returns or _result_type_of(job))
        return value

    def signal(
        self, job: Job[Any] | str, name: str, value: object = None, *, request_id: str | None = None
    ) -> None:
        io.block_on(self._client.signal(job, name, encode_message(value), request_id=request_id))

    def signal_or_submit(
        self,
        job: JobDefinition[In, Out] | str,
        key: str,
        input: In,
        name: str,
        value: object = None,
        **options: Unpack[JobOptions],
    ) -> Job[Out]:
        client = self._client
        with client._submitting([_keyed_submission(job, key, input, options)]) as (outgoing,):
            return io.block_on(client._signal_or_submit(outgoing, name, encode_message(value)))

    def questions(
        self,
        *,
        kind: JobDefinition[Any, Any] | str | None = None,
        labels: Mapping[str, str] | None = None,
        job: Job[Any] | str | None = None,
    ) -> Iterator[OpenQuestion]:
        wanted = question_filter(kind, labels, None if job is None else _id_of(job))
        token: str | None = ""
        while token is not None:
            questions, token = io.block_on(self._client._list_questions(wanted, token))
            yield from questions

    @overload
    def answer(
        self, job: OpenQuestion, value: object, *, request_id: str | None = None
    ) -> None: ...
    @overload
    def answer(
        self,
        job: Job[Any] | str,
        value: object,
        *,
        number: int = 0,
        name: str = "",
        request_id: str | None = None,
    ) -> None: ...
    def answer(
        self,
        job: Job[Any] | str | OpenQuestion,
        value: object,
        *,
        number: int = 0,
        name: str = "",
        request_id: str | None = None,
    ) -> None:
        data = encode_message(value)
        job, which = _addressee(job, number, name)
        io.block_on(self._client.answer(job, data, request_id=request_id, **which))

    def cancel(self, job: Job[Any] | str, reason: str = "") -> None:
        io.block_on(self._client.cancel(job, reason))

    def continue_job(
        self,
        job: Job[Out] | str,
        *,
        from_step: str | None = None,
        rerun: Sequence[str] | None = None,
        force: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        resuming = self._client.continue_job(
            job,
            from_step=from_step,
            rerun=rerun,
            force=force,
            include_once=include_once,
            reason=reason,
        )
        return io.block_on(resuming)

    def restart(
        self,
        job: Job[Out] | str,
        *,
        force: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        starting = self._client.restart(job, force=force, include_once=include_once, reason=reason)
        return io.block_on(starting)

    def retry(
        self,
        job: Job[Out] | str,
        *,
        again: bool = False,
        include_once: bool = False,
        reason: str = "",
    ) -> Job[Out]:
        retrying = self._client.retry(job, again=again, include_once=include_once, reason=reason)
        return io.block_on(retrying)

    def raise_budget(
        self, job: Job[Any] | str, add: Mapping[str, int], *, request_id: str | None = None
    ) -> None:
        io.block_on(self._client.raise_budget(job, add, request_id=request_id))

    def follow(self, job: Job[Any] | str, name: str, *, cursor: str = "") -> Iterator[StreamChunk]:
        ended = False
        while not ended:
            chunks, cursor, ended = io.block_on(self._client._read_stream(job, name, cursor))
            yield from chunks

    def stream_token(self, job: Job[Any] | str, name: str, *, ttl: Duration = 300) -> StreamToken:
        return io.block_on(self._client.stream_token(job, name, ttl=ttl))


def _keyed_submission(
    job: JobDefinition[In, Out] | str, key: str, input: In, options: JobOptions
) -> Submission[Out]:
    if "unique_key" in options:
        raise TypeError("signal_or_submit takes the unique key as `key`, and not as an option")
    keyed: JobOptions = {**options, "unique_key": key}
    submission = Submission(job, input, **keyed)
    if "large_input" in submission._spec:
        raise ValueError("the input is stored with every signal, so it can have at most 1 MiB")
    return submission


def _addressee(
    job: Job[Any] | str | OpenQuestion, number: int, name: str
) -> tuple[Job[Any] | str, Message]:
    """Returns the job to answer, and the fields that select its question."""
    if not isinstance(job, OpenQuestion):
        return job, {"number": number, "name": name}
    if number or name:
        raise TypeError("answer takes a listed question, or a job with a number or name, not both")
    return job.job_id, {"number": job.number}


def encode_message(value: object) -> Any:
    data = encode(value)
    check_foreign(value, data).enforce("the signal or answer", log_once)
    return data


def _env(name: str) -> str | None:
    return os.environ.get(f"HOLDFAST_{name}", "").strip() or None


def _default_nodes() -> str:
    if nodes := _env("HTTP"):
        return nodes
    io.log.warning(
        "HOLDFAST_HTTP is not set: using the addresses of `holdfast dev` (%s)", _DEV_NODES
    )
    return _DEV_NODES


def _new_id(kind: str) -> str:
    """Returns an ID in the format of package work, which sorts by time."""
    bits = time.time_ns() // 1_000_000 << 85 | secrets.randbits(85)
    return f"{kind}-" + "".join(_ID_LETTERS[bits >> shift & 31] for shift in range(125, -1, -5))


def _id_of(job: Job[Any] | str) -> str:
    return job if isinstance(job, str) else job.id


def _result_type_of(job: Job[Any] | str) -> Any:
    return Any if isinstance(job, str) else job._result_type
