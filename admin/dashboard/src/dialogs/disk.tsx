// Adding, replacing, adopting and removing disks. A dialog scans once, so its choices never change under the user.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { send } from "../api/client";
import { hostPath, osdPath } from "../api/hosts";
import { type Resource, usePoll } from "../api/poll";
import type { DiskChange, DiskReport, DiskUsage, HostDetail, HostDisk, NewDisk, Osd } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { NumberField, type Option, SelectField, SizeField, TextField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { Loading } from "../components/states";
import { bytes, capitalize, errorText, GIB, sentence } from "../format";
import { Prose } from "../panels/health";
import { navigate } from "../state/route";

export const scanDisks = (host: string) => send<DiskReport>("POST", `${hostPath(host)}/scan`);

function useScan(host: string) {
  const [scan, setScan] = useState<Resource<DiskReport>>({});
  useEffect(() => {
    scanDisks(host).then(
      (data) => setScan({ data }),
      (error: unknown) => setScan({ error }),
    );
  }, [host]);
  const withUsage = (...usages: DiskUsage[]) =>
    usages.flatMap((usage) => scan.data?.disks.filter((disk) => disk.usage === usage) ?? []);
  return { scan, withUsage };
}

function NoChoice({ scan, children }: { scan: Resource<DiskReport>; children: ComponentChildren }) {
  if (scan.data) return <Notice tone="info">{children}</Notice>;
  if (scan.error === undefined) return <Loading />;
  return (
    <Notice tone="error" role="alert">
      <Prose text={errorText(scan.error)} />
    </Notice>
  );
}

function option({ id, usage, device, model, size }: HostDisk): Option {
  return [id, usage === "new_file" ? capitalize(device) : [device, model, bytes(size)].filter(Boolean).join(", ")];
}

const describe = ({ path, device, contents }: HostDisk) =>
  sentence(path === device ? contents : `${path}: ${contents}`);

function CacheFields({ drives }: { drives: HostDisk[] }) {
  const [drive, setDrive] = useState("");
  if (drives.length === 0) return null;
  return (
    <>
      <SelectField label="Cache" name="cache" options={[["", "None"], ...drives.map(option)]} onChange={setDrive} />
      {drive && (
        <NumberField
          label="Cache size in GiB"
          name="cache_size"
          step="any"
          placeholder="Automatic"
          hint="Set a size to leave room for the caches of other disks."
        />
      )}
    </>
  );
}

interface NewDiskProps {
  host: string;
  title: string;
  verb: string;
  /** OSDs that can be chosen instead of a disk. */
  spares?: Osd[];
  action: (choice: { disk?: NewDisk; osd?: number }) => Promise<string>;
  withClass?: boolean;
  children: ComponentChildren;
}

function NewDiskDialog({ host, spares = [], action, withClass, children, ...dialog }: NewDiskProps) {
  const { scan, withUsage } = useScan(host);
  const disks = withUsage("new_file", "blank", "occupied");
  const options = [...disks.map(option), ...spares.map(({ id }): Option => [`${id}`, `osd.${id}, which is unused`])];
  const [chosen, setChosen] = useState<string>();
  const disk = chosen === undefined ? disks[0] : disks.find(({ id }) => id === chosen);
  const [wipe, isFile] = [disk?.usage === "occupied", disk?.usage === "new_file"];
  const isReady = options.length > 0 && (scan.data ?? scan.error) !== undefined;
  function submit(values: Values) {
    if (!disk) return action({ osd: values.number("disk") });
    const cacheGib = values.optionalNumber("cache_size");
    return action({
      disk: {
        id: disk.id,
        wipe,
        size: isFile ? values.size() : undefined,
        cache: values.optional("cache"),
        cache_size: cacheGib && Math.round(cacheGib * GIB),
        class: values.optional("class"),
      },
    });
  }
  const loses = disk && wipe && (
    <>
      <Name>{disk.device}</Name> of <Name>{host}</Name> {disk.contents}. All data on it is destroyed.
    </>
  );
  return (
    <FormDialog {...dialog} action={submit} disabled={!isReady} loses={loses} confirm={disk?.device.split("/").pop()}>
      <p>{children}</p>
      {isReady ? (
        <SelectField label="Disk" name="disk" options={options} hint={disk && describe(disk)} onChange={setChosen} />
      ) : (
        <NoChoice scan={scan}>This host has no unused disk. Its page shows why each disk cannot be used.</NoChoice>
      )}
      {isFile && <SizeField label="Size" gib={10} wholeGib={false} />}
      {disk && (
        <CacheFields key={disk.id} drives={withUsage("cache", "blank").filter((it) => it !== disk && !it.rotational)} />
      )}
      {disk && withClass && <TextField label="Class" name="class" placeholder="Detected from the disk" />}
    </FormDialog>
  );
}

export function AddDiskDialog({ host }: { host: string }) {
  const add = async ({ disk }: { disk?: NewDisk }) =>
    (await send<DiskChange>("POST", `${hostPath(host)}/disks`, disk)).message;
  return (
    <NewDiskDialog host={host} title="Add a disk" verb="Add" action={add} withClass>
      The disk becomes an OSD of <Name>{host}</Name>, and data moves to it in the background.
    </NewDiskDialog>
  );
}

export function ReplaceDiskDialog({ id, host }: { id: number; host: string }) {
  const osds = usePoll<HostDetail>(hostPath(host), 30).data?.host.osds;
  const spares = osds?.filter((osd) => osd.id !== id && osd.up && osd.weight === 0);
  async function replace(choice: object) {
    await send("POST", `${osdPath(id)}/replacement`, choice);
    return `Started replacing osd.${id}. Remove it once it is empty.`;
  }
  return (
    <NewDiskDialog host={host} title={`Replace osd.${id}`} verb="Replace" action={replace} spares={spares}>
      Another disk of <Name>{host}</Name> takes over the data, class and weight of osd.{id}. The old disk does not have
      to work.
    </NewDiskDialog>
  );
}

export function AdoptDiskDialog({ host }: { host: string }) {
  const { scan, withUsage } = useScan(host);
  const options = withUsage("adoptable").map(({ id, device, osds }): Option => [
    id,
    `osd.${osds.join(", osd.")} on ${device}`,
  ]);
  async function adopt(values: Values) {
    const { id, osds } = withUsage("adoptable").find((disk) => disk.id === values.text("disk")) ?? {};
    return (await send<DiskChange>("POST", `${hostPath(host)}/adoptions`, { id, osds })).message;
  }
  return (
    <FormDialog title="Adopt a disk" verb="Adopt" action={adopt} disabled={options.length === 0}>
      <p>
        An OSD whose disk was moved to <Name>{host}</Name>, or was kept over a reinstallation, runs here with its data.
      </p>
      {options.length > 0 ? (
        <SelectField label="Disk" name="disk" options={options} />
      ) : (
        <NoChoice scan={scan}>No disk of this host holds an OSD that it can adopt.</NoChoice>
      )}
    </FormDialog>
  );
}

export function RemoveOsdDialog({ id, host }: { id: number; host: string }) {
  async function remove() {
    await send("DELETE", osdPath(id));
    navigate(`#${hostPath(host)}`);
    return `Removed osd.${id}.`;
  }
  const loses = (
    <>
      osd.{id} is stopped and cannot return, and its history is lost. A disk file that <code>ashlar up</code> created is
      deleted. Other disks are not erased.
    </>
  );
  return (
    <FormDialog title={`Remove osd.${id}`} verb="Remove" action={remove} loses={loses}>
      <p>This OSD holds no copies of any volume.</p>
    </FormDialog>
  );
}
