// A real cluster of `ashlar up`, whose OSDs claim to be on three hosts.
import { execFile, spawn } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { promisify } from "node:util";
import { expect } from "@playwright/test";

const execute = promisify(execFile);
export const BINARY = process.env.ASHLAR ?? "../../target/release/ashlar";

// Only node1 has a second disk, so only its disks can be drained.
const OSDS = [
  { id: 1, host: "node1", rack: "r1" },
  { id: 2, host: "node2", rack: "r2" },
  { id: 3, host: "node3", rack: "r3" },
  { id: 4, host: "node1", rack: "r1" },
];

export interface Account {
  user: string;
  password: string;
  project?: string;
}

interface Status {
  pgs: { active: number; total: number };
  moving: { pgs: unknown[] };
}

export class Cluster {
  readonly directory = mkdtempSync(join(tmpdir(), "ashlar-dashboard-"));
  origin = "";

  async create() {
    await this.run(`up --osds ${OSDS.length}`);
    await this.run("down");
    for (const { id, host } of OSDS) {
      const path = join(this.directory, `osd.${id}/config.toml`);
      writeFileSync(path, readFileSync(path, "utf8").replace(/^host = .*$/m, `host = "${host}"`));
    }
    await this.run("up");
    for (const { id, rack } of OSDS) await this.run(`osd place ${id} --rack ${rack} --zone east`);
    await this.recover();
  }

  /** Stops and deletes the cluster, and keeps its logs under `results`. */
  async destroy(results: string) {
    await this.run("down");
    cpSync(join(this.directory, "logs"), join(results, basename(this.directory)), { recursive: true });
    rmSync(this.directory, { recursive: true });
  }

  /** Starts the daemons that are not running, and waits until all data is in sync and in its place. */
  async recover() {
    this.origin = new URL((await this.json<{ api: string }>("up")).api).origin;
    await expect(async () => {
      expect(await this.json("balance")).toMatchObject({ planned: { copies: 0 } });
      const { pgs, moving } = await this.json<Status>("status");
      expect([pgs.active, moving.pgs]).toEqual([pgs.total, []]);
    }).toPass({ timeout: 180_000 });
  }

  get admin(): Account {
    const openrc = readFileSync(join(this.directory, "openrc"), "utf8");
    return { user: "admin", password: /OS_PASSWORD=(.*)/.exec(openrc)?.[1] ?? "" };
  }

  /** Runs the CLI. `command` is split at spaces, and `verbatim` arguments are not. */
  async run(command: string, ...verbatim: string[]): Promise<string> {
    return (await execute(BINARY, ["--cluster", this.directory, ...command.split(" "), ...verbatim])).stdout;
  }

  async json<T = unknown>(command: string): Promise<T> {
    return JSON.parse(await this.run(`--json ${command}`)) as T;
  }

  kill(daemon: string, signal: NodeJS.Signals = "SIGKILL") {
    const pid = parseInt(readFileSync(join(this.directory, `run/${daemon}.pid`), "utf8"));
    expect(pid).toBeGreaterThan(1);
    process.kill(pid, signal);
  }

  private uri(volume: string) {
    return `nbd+unix:///${volume}?socket=${this.directory}/gateway/nbd.sock`;
  }

  /** Attaches a volume for one command of qemu-io. */
  async io(volume: string, command: string) {
    await this.run(`volume attach ${volume}`);
    await qemuIo(this.uri(volume), command);
    await this.run(`volume detach ${volume}`);
  }

  /** Writes to a new volume, and overwrites part of its first block on the disk of one OSD. */
  async damage(volume: string, osd: number) {
    // An OSD takes damage to its very last writes for a crash.
    for (const offset of ["0", "4M", "8M"]) await this.io(volume, `write -P 9 ${offset} 4k`);
    const { layers } = await this.json<{ layers: [number] }>(`volume show ${volume}`);
    const path = join(this.directory, `osd.${osd}/disk`);
    await this.run(`osd kill ${osd}`);
    const block = Number(/at block (\d+)/.exec(await this.run("osd inspect", path, "chunk", `${layers[0]}/0`))?.[1]);
    expect(block).toBeGreaterThan(0);
    const disk = await open(path, "r+");
    await disk.write("damage", block * 4096 + 100);
    await disk.datasync();
    await disk.close();
    await this.recover();
  }

  /** Runs `body` while a client writes to an attached volume at a low rate. */
  async withLoad(volume: string, body: () => Promise<void>) {
    await this.run(`qos set ${volume} total_iops_sec=20`);
    const client = spawn("qemu-img", [..."bench -f raw -w -d 1 -c 6000".split(" "), this.uri(volume)], {
      stdio: "ignore",
    });
    try {
      await body();
    } finally {
      client.kill();
    }
  }
}

export async function qemuIo(uri: string, command: string) {
  await execute("qemu-io", ["-f", "raw", "-c", command, uri]);
}
