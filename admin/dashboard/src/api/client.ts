// Requests to the administration API.
import { authentication } from "../state/authentication";
import { Store } from "../state/store";

// The path is relative, so that it works behind a proxy that adds a prefix.
export const API_ROOT = "../admin/v1";

const READ_TIMEOUT_MS = 10_000;
// A change can wait for a fencing barrier.
const CHANGE_TIMEOUT_MS = 120_000;

export class ApiError extends Error {
  /** `code` is one of the server's error codes, or "unreachable" if the server did not reply. */
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export const hasCode = (error: unknown, code: string) => error instanceof ApiError && error.code === code;

/** Counts attempted changes, so that pages reload at once after each. */
export const changeCount = new Store(0);

let reloadsHeld = 0;

function reloadPages() {
  if (reloadsHeld === 0) changeCount.set(changeCount.get() + 1);
}

/** Makes many changes without a reload after each. Pages keep polling meanwhile. */
export async function withOneReload(changes: () => Promise<unknown>) {
  reloadsHeld += 1;
  try {
    await changes();
  } finally {
    reloadsHeld -= 1;
    reloadPages();
  }
}

export const poolPath = (name: string) => `/pools/${encodeURIComponent(name)}`;
export const volumePath = (id: string) => `/volumes/${encodeURIComponent(id)}`;

async function errorOf(response: Response): Promise<ApiError> {
  try {
    const { error } = (await response.json()) as { error: { code: string; message: string } };
    return new ApiError(error.code, error.message);
  } catch {
    // A proxy's error page is not JSON.
    return new ApiError("unreachable", `The request failed with HTTP status ${response.status}.`);
  }
}

async function request<T>(path: string, init: RequestInit, ifUnanswered: string): Promise<T> {
  const sentAs = authentication.get();
  const response = await fetch(API_ROOT + path, init).catch(() => {
    throw new ApiError("unreachable", ifUnanswered);
  });
  if (response.status === 401 && sentAs.state === "signed-in" && sentAs === authentication.get()) {
    authentication.set({ state: "signed-out", reason: "Your session has ended. Sign in again." });
  }
  if (!response.ok) throw await errorOf(response);
  return (response.status === 204 ? undefined : await response.json()) as T;
}

export function get<T>(path: string): Promise<T> {
  return request(path, { signal: AbortSignal.timeout(READ_TIMEOUT_MS) }, "The API server does not respond.");
}

export async function send<T = undefined>(method: "POST" | "PUT" | "DELETE", path: string, body?: object): Promise<T> {
  const current = authentication.get();
  const headers = new Headers();
  if (body) headers.set("Content-Type", "application/json");
  if (current.state === "signed-in") headers.set("X-CSRF-Token", current.session.csrf_token);
  const init = { method, headers, body: body && JSON.stringify(body), signal: AbortSignal.timeout(CHANGE_TIMEOUT_MS) };
  try {
    return await request<T>(
      path,
      init,
      "The API server did not respond. Check whether the request took effect before you repeat it.",
    );
  } finally {
    reloadPages();
  }
}
