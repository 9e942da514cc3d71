// Each pool's redundancy, space and forecast.
import { usePoll } from "../api/poll";
import type { Pool } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, StateBadge } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { CreatePoolDialog } from "../dialogs/pool";
import { forecast } from "../format";
import { CapacityHistoryPanel } from "../panels/capacity";
import { PoolSpace } from "../panels/pool-space";
import { useSession } from "../state/authentication";
import { poolHref } from "../state/route";

function PoolCard({ pool }: { pool: Pool }) {
  return (
    <Card
      title={pool.name}
      href={poolHref(pool.name)}
      subtitle={`${pool.redundancy} · failure domain: ${pool.failure_domain}`}
      actions={
        <>
          {pool.encrypt && <Badge>Encrypts</Badge>}
          <Badge>{forecast(pool.full_in_days)}</Badge>
          <StateBadge state={pool.state} />
        </>
      }
    >
      <PoolSpace pool={pool} />
    </Card>
  );
}

export function PoolsPage() {
  const { change_cluster } = useSession();
  const resource = usePoll<Pool[]>("/pools");
  return (
    <Page
      title="Pools"
      subtitle="Raw sizes include replicas and parity. Pools on the same OSDs share their free space."
      actions={
        change_cluster && (
          <DialogButton class="primary" dialog={<CreatePoolDialog />}>
            Create pool
          </DialogButton>
        )
      }
    >
      <Loaded from={resource}>
        {(pools) =>
          pools.length === 0 ? (
            <Empty icon="pool" title="No pools">
              A pool sets how many copies its volumes have, and on which OSDs.
            </Empty>
          ) : (
            <div class="columns">
              {pools.map((pool) => (
                <PoolCard key={pool.name} pool={pool} />
              ))}
            </div>
          )
        }
      </Loaded>
      <CapacityHistoryPanel />
    </Page>
  );
}
