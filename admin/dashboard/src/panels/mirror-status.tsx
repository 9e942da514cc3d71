// A mirror's state and achieved RPO, for the list and for its own page.
import type { Mirror } from "../api/schema";
import { Badge, type Tone } from "../components/indicators";
import { duration, NONE, words } from "../format";

const TONES: Record<string, Tone> = {
  mirroring: "ok",
  diverged: "warning",
  orphaned: "warning",
  "split-brain": "error",
  "no-primary": "error",
};

export function MirrorState({ mirror: { state, rpo_missed, paused } }: { mirror: Mirror }) {
  if (paused && state === "mirroring") return <Badge tone="warning">Paused</Badge>;
  // The state dates from the last contact, so it stays "mirroring" while the peer is unreachable.
  const tone = state === "mirroring" && rpo_missed ? undefined : (TONES[state] ?? "info");
  return <Badge tone={tone}>{words(state)}</Badge>;
}

export const lag = (seconds: number | null) => (seconds === null ? NONE : duration(Math.ceil(seconds)));

export function AchievedRpo({ mirror: { lag_seconds, rpo_missed } }: { mirror: Mirror }) {
  return (
    <>
      {rpo_missed && <Badge tone="warning">Missed</Badge>} {lag(lag_seconds)}
    </>
  );
}
