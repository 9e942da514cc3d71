// Signing in and out.
import { errorText } from "../format";
import { authentication } from "../state/authentication";
import { get, hasCode, send } from "./client";
import type { Session } from "./schema";

// Tabs share the cookie, so a sign-in in one tab outdates the user and the CSRF token of the others.
const signIns = new BroadcastChannel("ashlar-sign-in");
signIns.addEventListener("message", () => location.reload());

/** Asks the server whether the browser's cookie, which scripts cannot read, belongs to a session. */
export async function restoreSession() {
  try {
    authentication.set({ state: "signed-in", session: await get<Session>("/session") });
  } catch (error) {
    authentication.set({
      state: "signed-out",
      reason: hasCode(error, "unauthenticated") ? undefined : errorText(error),
    });
  }
}

export async function signIn(credentials: { user: string; password: string; project?: string; domain?: string }) {
  authentication.set({ state: "signed-in", session: await send<Session>("POST", "/session", credentials) });
  signIns.postMessage(null);
}

export async function signOut() {
  await send("DELETE", "/session");
  authentication.set({ state: "signed-out" });
}
