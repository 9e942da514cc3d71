// A cluster of `ashlar init` and `ashlar join`. A script stands in for systemd, and the agents see only files as disks.
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, readdirSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { basename, delimiter, join, resolve } from "node:path";
import { promisify } from "node:util";
import { BINARY, Cluster, qemuIo } from "./cluster";

const execute = promisify(execFile);
const BAYS = ["sda", "sdb", "sdc", "sdd"];

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

export class Host {
  // With a loopback address of its own, a host can use the default ports.
  readonly ip = `127.${randomInt(1, 255)}.${randomInt(256)}.${randomInt(1, 255)}`;
  private readonly env: NodeJS.ProcessEnv;
  private agent?: ChildProcess;

  constructor(readonly directory: string) {
    for (const name of ["logs", "run"]) mkdirSync(join(directory, name), { recursive: true });
    this.env = {
      PATH: [resolve("../../cli/tests/process/setup"), process.env.PATH].join(delimiter),
      ASHLAR_CLUSTER: directory,
      TEST_BINARY: BINARY,
      TEST_NBD: `${this.ip}:10809`,
    };
  }

  /** Runs a command line, which is split at spaces. */
  async run(line: string) {
    const [program = "", ...words] = line.replace(/^echo (\S+) \| ashlar join -/, "ashlar join $1").split(" ");
    await execute(program === "ashlar" ? BINARY : program, words, { env: this.env });
  }

  async setUp(command: string) {
    await this.run(`${command} --dir ${this.directory} --address ${this.ip}`);
    this.startAgent();
  }

  startAgent() {
    const disks = BAYS.flatMap((bay) => ["--disk", this.disk(bay)]);
    this.agent = spawn(BINARY, ["agent", "--until-eof", ...disks], {
      env: this.env,
      stdio: ["pipe", "ignore", "ignore"],
    });
  }

  async stopAgent() {
    if (this.agent?.kill("SIGKILL")) await once(this.agent, "exit");
  }

  disk = (bay: string) => join(this.directory, bay);

  /** Puts a disk of 1 GiB into a bay, in place of any other. */
  insert(bay: string, contents = "") {
    rmSync(this.disk(bay), { force: true });
    writeFileSync(this.disk(bay), contents);
    truncateSync(this.disk(bay), 2 ** 30);
  }

  async stop() {
    await this.stopAgent();
    const running = readdirSync(join(this.directory, "run")).filter((file) => file.endsWith(".active"));
    await Promise.allSettled(running.map((file) => this.run(`systemctl stop ashlar-${basename(file, ".active")}`)));
  }
}

/** Starts as h1 with one OSD. Its pool keeps a single copy, so reading a volume proves that every move kept the data. */
export class InstalledCluster extends Cluster {
  readonly h1 = new Host(this.directory);
  readonly h2 = new Host(join(this.directory, "h2"));
  readonly h3 = new Host(join(this.directory, "h3"));

  override async create() {
    const api = `127.0.0.1:${await freePort()}`;
    this.origin = `https://${api}`;
    await this.h1.setUp(`ashlar init --name h1 --rack r1 --start --dashboard-listen ${api}`);
    this.h1.insert("sda");
    await this.h1.run(`ashlar osd create --disk ${this.h1.disk("sda")} --start`);
    await this.run("pool create default --replicas 1");
  }

  override async destroy(results: string) {
    for (const host of [this.h3, this.h2, this.h1]) {
      await host.stop();
      cpSync(join(host.directory, "logs"), join(results, basename(host.directory)), { recursive: true });
    }
    rmSync(this.directory, { recursive: true });
  }

  override async io(volume: string, command: string) {
    await this.run(`volume attach ${volume} --gateway h1`);
    await qemuIo(`nbd+unix:///${volume}?socket=${this.directory}/nbd.sock`, command);
    await this.run(`volume detach ${volume}`);
  }
}
