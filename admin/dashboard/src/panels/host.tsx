// One host of the map, with its daemons and disks.
import { send } from "../api/client";
import { hostPath, osdPath } from "../api/hosts";
import type { Daemon, Host, Osd, OsdCache } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Icon } from "../components/icon";
import { Badge, type Tone, UsageBar } from "../components/indicators";
import { ActionButton } from "../components/toast";
import { DrainDialog } from "../dialogs/drain";
import { MaintenanceDialog, maintenancePath } from "../dialogs/maintenance";
import { bytes, count, NONE, number, time, words } from "../format";
import { useSession } from "../state/authentication";
import { totalIops } from "./volume-columns";

function condition(osd: Osd): { tone: Tone; label: string } {
  const problem = osd.problem && words(osd.problem.replace(/^(OSD|DISK)_/, "").toLowerCase());
  if (!osd.up) return { tone: "error", label: problem ?? "Down" };
  return problem ? { tone: "warning", label: problem } : { tone: "ok", label: "Up" };
}

export const HostLink = ({ name }: { name: string }) =>
  name ? <a href={`#${hostPath(name)}`}>{name}</a> : <>{NONE}</>;
export const OsdLink = ({ id }: { id: number }) => <a href={`#${osdPath(id)}`}>osd.{id}</a>;
export const roleList = (roles: string) => roles.replaceAll(",", ", ") || NONE;

export function OsdState({ osd }: { osd: Osd }) {
  const { tone, label } = condition(osd);
  return (
    <span class="row">
      <Badge tone={tone}>{label}</Badge>
      {osd.placement !== "in" && <Badge tone="info">{words(osd.placement)}</Badge>}
    </span>
  );
}

export function DrainButton({ osd, host, class: size = "" }: { osd: Osd; host: string; class?: string }) {
  return osd.placement === "in" ? (
    <DialogButton class={size} dialog={<DrainDialog id={osd.id} host={host} />}>
      Drain
    </DialogButton>
  ) : (
    <ActionButton class={size} run={() => send("DELETE", `/osds/${osd.id}/drain`)} done={`Marked osd.${osd.id} in.`}>
      Mark in
    </ActionButton>
  );
}

export function MaintenanceButton({ host, class: size = "" }: { host: Host; class?: string }) {
  return host.maintenance_until === null ? (
    <DialogButton class={size} dialog={<MaintenanceDialog host={host.name} />}>
      Maintenance
    </DialogButton>
  ) : (
    <ActionButton
      class={size}
      run={() => send("DELETE", maintenancePath(host.name))}
      done={`Ended the maintenance of ${host.name}.`}
    >
      End maintenance
    </ActionButton>
  );
}

function Cache({ cache }: { cache: OsdCache }) {
  return (
    <small title={cache.drives.join(", ")}>
      Cache {bytes(cache.size)}
      {cache.hit_percent !== null && ` · ${number(cache.hit_percent)}% hits`}
      {cache.dirty !== null && ` · ${bytes(cache.dirty)} dirty`}
      {cache.wear_percent !== null && ` · ${cache.wear_percent}% worn`}
    </small>
  );
}

function Disk({ osd, host }: { osd: Osd; host: string }) {
  const { change_cluster } = useSession();
  const name = `osd.${osd.id}`;
  return (
    <li class="disk" data-tone={condition(osd).tone} aria-label={name}>
      <div class="heading">
        <div class="row">
          <strong>
            <OsdLink id={osd.id} />
          </strong>
          <OsdState osd={osd} />
          {osd.class && <Badge>{osd.class}</Badge>}
        </div>
        {change_cluster && <DrainButton class="small" osd={osd} host={host} />}
      </div>
      <UsageBar label={`Used space of ${name}`} value={osd.used ?? 0} total={osd.size} />
      <small>
        {osd.used !== null && `${bytes(osd.used)} of `}
        {bytes(osd.size)} · {count(osd.pgs, "PG")} · {number(totalIops(osd.load))} IOPS
        {osd.media_errors > 0 && <strong> · {count(osd.media_errors, "media error")}</strong>}
      </small>
      {osd.cache && <Cache cache={osd.cache} />}
    </li>
  );
}

export function HostPanel({ host, daemons }: { host: Host; daemons: Daemon[] }) {
  const { change_cluster } = useSession();
  return (
    <section class="card host" aria-label={`Host ${host.name}`}>
      <div class="heading">
        <h2>
          <Icon name="hosts" />
          <HostLink name={host.name} />
        </h2>
        {change_cluster && <MaintenanceButton class="small" host={host} />}
      </div>
      {host.maintenance_until !== null && (
        <p>
          <Badge tone="warning">In maintenance until {time(host.maintenance_until)}</Badge>
        </p>
      )}
      {host.osds.length === 0 ? (
        <p class="muted">This host has no OSDs.</p>
      ) : (
        <ul class="disks">
          {host.osds.map((osd) => (
            <Disk key={osd.id} osd={osd} host={host.name} />
          ))}
        </ul>
      )}
      {daemons.length > 0 && (
        <p class="row">
          {daemons.map(({ kind, name, up }) => (
            <Badge key={kind + name} tone={up ? undefined : "error"}>
              {daemonKind(kind)}
              {!up && " down"}
            </Badge>
          ))}
        </p>
      )}
    </section>
  );
}

export const daemonKind = (kind: Daemon["kind"]) =>
  ({ mds: "Metadata node", gateway: "Gateway", api: "API server" })[kind];
