import { Cluster } from "./support/cluster";
import { expect, test } from "./support/fixtures";
import { succeeds } from "./support/protection";

let west: Cluster;

test.beforeAll(async ({ cluster }) => {
  west = new Cluster();
  await west.run("up --osds 1 --mirror-listen 127.0.0.1");
  await cluster.run("up --mirror-listen 127.0.0.1");
  await west.run("mirror peer add east", (await cluster.run("mirror peer token west")).trim());
  for (const name of ["archive", "crm-data", "crm-log"]) await cluster.run(`volume create ${name} --size 64MiB`);
  await cluster.io("crm-data", "write 0 1M");
  await cluster.run("mirror enable archive --peer west --rpo 1h --wait");
  await cluster.run("mirror enable --group crm --volumes crm-data,crm-log --peer west --rpo 5s --keep 3 --wait");
});

test.afterAll(async ({ cluster }, { project }) => {
  await west.destroy(project.outputDir);
  await cluster.run("mirror disable archive crm --force");
});

test("mirrors show their peer, volumes and points", async ({ page, ui }) => {
  await ui.signIn("mirrors");
  await expect(ui.region("Peers")).toContainText(/west.*Connected/);
  await expect(ui.row("crm")).toContainText(/2 volumes.*Primary.*Mirroring.*5 seconds \d+ second/);
  await ui.inspect("mirrors");
  await page.getByLabel("Search mirrors").fill("CRM-LOG");
  await expect(ui.row("archive")).toBeHidden();
  await ui.row("crm").getByRole("link").click();
  await expect(ui.region("Points")).toContainText(/mirror-[0-9a-f]{16}.*Yes128 MiB/);
  await ui.inspect("mirror");
  await ui.region("Summary").getByRole("link", { name: "crm-log" }).click();
  await expect(ui.title()).toHaveText("crm-log");
  await ui.open("mirrors/unknown");
  await expect(ui.title()).toHaveText("Mirror not found");
});

test("each selected volume gets its own mirror", async ({ ui, cluster }) => {
  const names = ["kiosk-1", "kiosk-2"];
  for (const name of names) await cluster.run(`volume create ${name} --size 8MiB`);
  await ui.signIn("volumes?search=kiosk");
  for (const name of names) await ui.row(name).getByRole("checkbox").check();
  await ui.click("Mirror");
  await ui.submit("Start mirroring");
  await succeeds(ui, "Mirror 2 volumes");
  for (const name of names) {
    expect(await west.json(`mirror status ${name}`)).toMatchObject({ volumes: [name], role: "replica" });
    await cluster.run(`mirror sync ${name}`);
    await cluster.run(`mirror disable ${name} --delete-replica`);
    await cluster.run(`volume delete ${name}`);
  }
});

test("a lost peer, a missed RPO and a split brain appear in the open page", async ({ page, ui, cluster }) => {
  await ui.signIn("mirrors");
  west.kill("api");
  await expect(ui.region("Peers")).toContainText("Unreachable");
  await expect(ui.row("Primary")).toHaveText([/^crm.*Missed/, /^archive(?!.*Missed)/]);
  await expect(page.getByRole("alert")).toContainText("west is unreachable");
  await ui.inspect("mirrors late");

  await cluster.io("crm-data", "write -P 1 0 4k");
  await west.run("mirror failover crm --force");
  await west.run("up");
  await expect(ui.row("crm")).toContainText("Split brain");
  await page.setViewportSize({ width: 375, height: 740 });
  await ui.inspect("mirrors split phone");
  await ui.row("crm").getByRole("link").click();
  await cluster.run("mirror demote crm");
  await cluster.run("mirror resync crm");
  await expect(ui.region("Summary")).toContainText(/Mirroring.*Replica.*Last received.*set writes aside/);
  await expect(page.getByRole("alert")).toBeHidden();
  await ui.inspect("mirror resynced phone");
});
