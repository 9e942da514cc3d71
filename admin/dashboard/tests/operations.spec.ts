import type { Topology } from "../src/api/schema";
import { expect, test } from "./support/fixtures";

test("draining shows the what-if first, and is offered only if it can finish", async ({ ui, cluster }) => {
  await ui.signIn("hosts");
  await ui.click("Drain", ui.disk(2));
  await expect(ui.dialog).toContainText("cannot be drained");
  await expect(ui.dialog.getByRole("button", { name: "Drain" })).toBeDisabled();
  await ui.click("Cancel");

  const out = async () => (await cluster.json<{ out: unknown }[]>("osd list"))[3]?.out;
  await ui.click("Drain", ui.disk(4));
  await expect(ui.dialog).toContainText("All data stays available");
  await expect(ui.dialog.getByRole("table")).toContainText("osd.1");
  expect(await out()).toBeNull();
  await ui.submit("Drain");
  expect(await out()).toBeTruthy();
  await expect(ui.disk(4)).toContainText("· 0 PGs", { timeout: 120_000 });
  await ui.click("Mark in", ui.disk(4));
  await expect.poll(out).toBeNull();
  await cluster.recover();
});

test("a host enters and leaves maintenance", async ({ page, ui, cluster }) => {
  await ui.signIn("hosts");
  const host = ui.region("Host node2");
  await ui.click("Maintenance", host);
  await ui.click("Start maintenance");
  await expect(ui.dialog.getByRole("alert")).toContainText("majority");
  await page.getByLabel("Force it").check();
  await ui.submit("Start maintenance");
  await expect(host).toContainText("In maintenance until");
  expect(await cluster.run("host maintenance list")).toContain("node2");
  await ui.inspect("host in maintenance");
  await ui.click("End maintenance", host);
  await expect.poll(() => cluster.json("host maintenance list")).toEqual([]);
});

test("a job shows its progress, and is paused, resumed and cancelled", async ({ ui, cluster }) => {
  await cluster.run("volume create zeroed --size 300MiB --provision eager --rate 1MiB --no-wait");
  await ui.signIn("jobs");
  const job = ui.row("zeroed");
  await expect(job.getByRole("progressbar")).toHaveAttribute("aria-valuenow", /^[1-9]/);
  await ui.click("Pause", job);
  await expect(job).toContainText("Paused");
  expect(await cluster.run("job list")).toContain("paused");
  await ui.inspect("paused job");
  await ui.click("Resume", job);
  await expect.poll(() => cluster.run("job list")).not.toContain("paused");
  await ui.click("Cancel", job);
  await ui.submit("Stop the job");
  await expect.poll(() => cluster.json("volume show zeroed")).toMatchObject({ provision: "lazy", job: null });
});

test("the audit trail is paged from the newest entry", async ({ ui, cluster }) => {
  for (let index = 10; index < 40; index++) await cluster.run(`volume create trail-${index} --size 1MiB`);
  await ui.signIn("audit");
  await expect(ui.row("trail-39")).toBeVisible();
  await expect(ui.row("trail-10")).toBeHidden();
  await ui.click("Older");
  await expect(ui.row("trail-10")).toBeVisible();
  await ui.click("Newer");
  await expect(ui.row("trail-39")).toBeVisible();
});

test("an OSD with a cache shows its hit rate, dirty bytes and wear", async ({ page, ui }) => {
  // A file has no wear, so the figures are put into the reply. The CLI's tests check those of a real cache.
  const cache = { drives: ["ssd-1"], size: 400 * 2 ** 30, dirty: 12 * 2 ** 20, hit_percent: 93, wear_percent: 7 };
  await page.route("**/admin/v1/topology", async (route) => {
    const response = await route.fetch();
    const topology = (await response.json()) as Topology;
    for (const osd of topology.hosts.flatMap((host) => host.osds)) if (osd.id === 4) osd.cache = cache;
    await route.fulfill({ response, json: topology });
  });
  await ui.signIn("hosts");
  await expect(ui.disk(4)).toContainText("Cache 400 GiB · 93% hits · 12 MiB dirty · 7% worn");
  await expect(ui.disk(1)).not.toContainText("Cache");
  await ui.inspect("cache");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
