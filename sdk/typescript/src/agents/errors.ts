// Decides what the error of a model's provider means for the step of its request.
import { APICallError } from "ai";
import { defaultPauseMs, PauseKey, PermanentError, RetryableError } from "../values/errors.js";
import { errorTree } from "../values/failure.js";

const failureCode = "AI_APICallError";
const longestRetryAfterMs = 3_600_000;
/** The statuses that blame the request. Credentials, quotas and models can come back. */
const rejections = [400, 413, 422];
/** Some providers send these with the status 400, although they are about the account. */
const accountProblem =
  /credit balance is too low|reached your specified .*usage limits|billing_(error|hard_limit)|api key (not valid|expired)/i;
const rateLimit = /^(429$|rate_limit|insufficient_quota)/;

/** @internal */
export interface ProviderError {
  message: string;
  status: number;
  text: string; // the message and the body
  afterMs?: number;
}

/** The fields that an error inside a response may have. */
interface Reported {
  statusCode?: unknown;
  code?: unknown;
  type?: unknown;
  message?: unknown;
}

/** @internal Returns undefined if the provider has not responded with an error. */
export function providerErrorIn(thrown: unknown): ProviderError | undefined {
  const error = errorTree(thrown).find((each) => APICallError.isInstance(each));
  if (error?.statusCode === undefined) return undefined;
  const { message, statusCode, responseBody = "" } = error;
  const afterMs = retryAfterMs(new Headers(error.responseHeaders));
  // OpenAI's package reports any error in a response with the status 200 as a 400.
  const reported = statusCode <= 400 ? reportedError(errorInBody(responseBody)) : undefined;
  return { message, status: statusCode, text: `${message} ${responseBody}`, afterMs, ...reported };
}

/** @internal Returns the error that an event of a stream, or a body with the status 200, stands for. */
export function reportedError(reported: unknown): ProviderError | undefined {
  const { statusCode, code, type, message } = Object(reported) as Reported;
  const throttled = [code, type].some((each) => rateLimit.test(String(each)));
  const status = throttled ? 429 : (statusCode ?? (code === "server_error" ? 500 : undefined));
  if (typeof status !== "number" || typeof message !== "string") return undefined;
  return { message, status, text: `${message} ${String(code)} ${String(type)}` };
}

/** Despite its type, the body may have been parsed already. */
function errorInBody(body: unknown): unknown {
  try {
    return ((typeof body === "string" ? JSON.parse(body) : body) as { error?: unknown }).error;
  } catch {
    return undefined;
  }
}

/** @internal Returns the error that tells the step how to retry. */
export function failureFor(error: ProviderError, limitKey: string | undefined, cause: unknown): Error {
  const { message, status, text, afterMs } = error;
  if (rejections.includes(status) && !accountProblem.test(text))
    return new PermanentError(failureCode, message, { cause });
  if (status === 429 && limitKey) return new PauseKey(limitKey, afterMs ?? defaultPauseMs, message, { cause });
  return new RetryableError(failureCode, message, { cause, afterMs });
}

/** The header has seconds or a date, and OpenAI adds one with milliseconds. */
function retryAfterMs(headers: Headers): number | undefined {
  const after = headers.get("retry-after") ?? "";
  const delays = [Number(headers.get("retry-after-ms")), Number(after) * 1000, Date.parse(after) - Date.now()];
  const ms = delays.find((delay) => delay > 0);
  return ms && Math.min(ms, longestRetryAfterMs);
}
