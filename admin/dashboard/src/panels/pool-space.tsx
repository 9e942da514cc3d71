// A pool's usable space beside its raw space.
import type { Pool } from "../api/schema";
import { Badge, UsageBar } from "../components/indicators";
import { Facts } from "../components/layout";
import { bytes, count, percent } from "../format";
import { poolVolumesHref } from "../state/route";

export function UsableBar({ pool: { name, stored, usable, available } }: { pool: Pool }) {
  if (usable === null || available === null) return null;
  return (
    <UsageBar label={`Usable space of ${name}`} value={stored} reserved={usable - stored - available} total={usable} />
  );
}

export function PoolSpace({ pool }: { pool: Pool }) {
  const { stored, usable, failures_to_spare } = pool;
  return (
    <>
      <div class="heading baseline">
        <p class="figure">
          {bytes(stored)}{" "}
          <small>{usable === null ? "stored" : `of ${bytes(usable)} usable (${percent(stored, usable)})`}</small>
        </p>
        <small>
          Raw: {bytes(pool.used)} of {bytes(pool.capacity)}
        </small>
      </div>
      <UsableBar pool={pool} />
      <Facts
        of={{
          "Can still store": bytes(pool.available),
          "Can lose":
            failures_to_spare > 0 ? count(failures_to_spare, "OSD") : <Badge tone="error">No more OSDs</Badge>,
          Contents: <a href={poolVolumesHref(pool.name)}>{count(pool.volumes, "volume")}</a>,
          "Provisioned, raw": bytes(pool.provisioned),
        }}
      />
    </>
  );
}
