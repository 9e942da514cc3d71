// The signed-in user. Permissions here only hide controls; the server enforces them.
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Session } from "../api/schema";
import { Store } from "./store";

type Authentication =
  { state: "unknown" } | { state: "signed-out"; reason?: string } | { state: "signed-in"; session: Session };

export const authentication = new Store<Authentication>({ state: "unknown" });

export const SessionContext = createContext<Session | null>(null);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("useSession was called outside a SessionContext");
  return session;
}
