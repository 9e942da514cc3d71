// One host of the map, with its daemons and disks.
import { send } from "../api/client";
import type { Daemon, Host, Osd, OsdCache } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Icon } from "../components/icon";
import { Badge, type Tone, UsageBar } from "../components/indicators";
import { ActionButton } from "../components/toast";
import { DrainDialog } from "../dialogs/drain";
import { MaintenanceDialog, maintenancePath } from "../dialogs/maintenance";
import { bytes, count, number, time, words } from "../format";
import { useSession } from "../state/authentication";
import { totalIops } from "./volume-columns";

function condition(osd: Osd): { tone: Tone; label: string } {
  const problem = osd.problem && words(osd.problem.replace(/^(OSD|DISK)_/, "").toLowerCase());
  if (!osd.up) return { tone: "error", label: problem ?? "Down" };
  return problem ? { tone: "warning", label: problem } : { tone: "ok", label: "Up" };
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
  const { tone, label } = condition(osd);
  const action =
    osd.placement === "in" ? (
      <DialogButton class="small" dialog={<DrainDialog id={osd.id} host={host} />}>
        Drain
      </DialogButton>
    ) : (
      <ActionButton run={() => send("DELETE", `/osds/${osd.id}/drain`)} done={`Marked ${name} in.`}>
        Mark in
      </ActionButton>
    );
  return (
    <li class="disk" data-tone={tone} aria-label={name}>
      <div class="heading">
        <div class="row">
          <strong>{name}</strong>
          <Badge tone={tone}>{label}</Badge>
          {osd.placement !== "in" && <Badge tone="info">{words(osd.placement)}</Badge>}
          {osd.class && <Badge>{osd.class}</Badge>}
        </div>
        {change_cluster && action}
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
  const action =
    host.maintenance_until === null ? (
      <DialogButton class="small" dialog={<MaintenanceDialog host={host.name} />}>
        Maintenance
      </DialogButton>
    ) : (
      <ActionButton
        run={() => send("DELETE", maintenancePath(host.name))}
        done={`Ended the maintenance of ${host.name}.`}
      >
        End maintenance
      </ActionButton>
    );
  return (
    <section class="card host" aria-label={`Host ${host.name}`}>
      <div class="heading">
        <h2>
          <Icon name="hosts" />
          {host.name}
        </h2>
        {change_cluster && action}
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
