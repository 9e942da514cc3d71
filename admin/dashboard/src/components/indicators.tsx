// Badges, bars and notices, which share one set of colour tones.
import type { ComponentChildren } from "preact";
import { words } from "../format";
import { Icon } from "./icon";

export type Tone = "ok" | "info" | "warning" | "error";

export function Badge({ tone, children }: { tone?: Tone; children: ComponentChildren }) {
  return (
    <span class="badge" data-tone={tone ?? "neutral"}>
      {children}
    </span>
  );
}

function toneOf(state: string): Tone | undefined {
  if (/^(error|failed|unavailable|read_only|down)/.test(state)) return "error";
  if (["warning", "degraded", "paused", "failing", "overdue", "lost"].includes(state)) return "warning";
  if (["ok", "up", "available", "protected"].includes(state)) return "ok";
  return state === "attached" || state.endsWith("ing") ? "info" : undefined;
}

/** Shows the state of a volume, snapshot, pool, job, backup, schedule or daemon. */
export function StateBadge({ state }: { state: string }) {
  return <Badge tone={toneOf(state)}>{state === "ok" ? "Healthy" : words(state)}</Badge>;
}

interface BarProps {
  label: string;
  value: number;
  total: number;
  /** An amount that follows the value in a lighter shade. */
  reserved?: number;
}

export function Bar({
  label,
  value,
  total,
  reserved = 0,
  tone = "info",
  role = "meter",
}: BarProps & { tone?: Tone; role?: "meter" | "progressbar" }) {
  const share = (part: number) => (total > 0 ? Math.min(100, (100 * part) / total) : 0);
  return (
    <div class="bar" data-tone={tone} role={role} aria-label={label} aria-valuenow={Math.round(share(value))}>
      {value > 0 && <span style={{ width: `${share(value)}%` }} />}
      {reserved > 0 && <span class="reserved" style={{ width: `${share(reserved)}%` }} />}
    </div>
  );
}

// Health checks warn at the same level.
const NEARLY_FULL = 7 / 8;

export function UsageBar(props: BarProps) {
  const taken = props.value + (props.reserved ?? 0);
  return <Bar {...props} tone={taken >= props.total * NEARLY_FULL ? "warning" : "info"} />;
}

export function Notice({
  tone,
  role,
  children,
}: {
  tone: Tone;
  role?: "alert" | "status";
  children: ComponentChildren;
}) {
  return (
    <div class="notice" data-tone={tone} role={role}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  );
}
