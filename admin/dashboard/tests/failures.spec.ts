import { expect, test } from "./support/fixtures";

test("a dead OSD appears in the open page, can be muted, and disappears when it returns", async ({
  page,
  ui,
  cluster,
}) => {
  await ui.signIn("overview");
  const health = ui.region("Health");
  await expect(health).toContainText("The cluster is healthy");
  const killedAt = Date.now();
  cluster.kill("osd.4");
  await health.getByRole("heading", { name: "osd.4" }).waitFor();
  console.log(`The failure appeared after ${Date.now() - killedAt} ms.`);
  await expect(health).toContainText("OSD_DOWN");
  await expect(health).toContainText("can lose 1 more OSD");
  await expect(health.getByRole("group", { name: "Next command" })).toBeVisible();

  await ui.click("Mute");
  await ui.submit("Mute", { Reason: "<b>new disk</b> ordered" });
  await expect(health).toContainText("Reason: <b>new disk</b> ordered");
  expect(await cluster.run("health mutes")).toContain("OSD_DOWN");
  await ui.inspect("muted");
  await ui.click("Unmute");
  await expect(health.getByRole("article")).toContainText("OSD_DOWN");

  await ui.open("events");
  await expect(page.getByRole("alert")).toContainText("osd.4");
  await expect(ui.row(/Warning.*osd\.4/).first()).toBeVisible();
  await cluster.recover();
  await expect(page.getByRole("alert")).toBeHidden();
});

test("a dead host is one problem, and is marked on the map", async ({ page, ui, cluster }) => {
  await ui.signIn("overview");
  cluster.kill("osd.1");
  cluster.kill("osd.4");
  await expect(page.getByRole("article")).toHaveText([/node1.*HOST_DOWN/]);
  await ui.inspect("broken overview");
  await ui.open("pools");
  await expect(ui.region("default")).toContainText("Degraded");
  await expect(ui.region("default")).toContainText(/Can still store\s*[\d.,]+ [MGT]iB/);
  await ui.inspect("broken pools");
  await ui.open("hosts");
  await ui.click("Dark theme");
  await expect(page.getByRole("group", { name: "Rack r1" })).toContainText("0 of 2 OSDs up");
  await ui.inspect("broken hosts");
  await ui.click("With problems");
  await expect(ui.region("Host node2")).toBeHidden();
  await expect(ui.disk(1)).toContainText(/down/i);
  await page.setViewportSize({ width: 375, height: 740 });
  await ui.open("overview");
  await expect(page.getByRole("article")).toBeVisible();
  await ui.inspect("broken phone");
  await cluster.recover();
});

test("without the metadata service, pages say so and show the last known state, even after a reload", async ({
  page,
  ui,
  cluster,
}) => {
  await cluster.run("volume create known --size 1GiB");
  await ui.signIn("volumes?search=known");
  await expect(ui.row("known")).toBeVisible();
  cluster.kill("mds.1");
  const banner = ui.main.getByRole("alert");
  await expect(banner).toContainText(/The metadata service is down.*last known state/);
  await page.reload();
  await ui.row("known").getByRole("link").click();
  await expect(banner).toContainText("The metadata service is down");
  await ui.click("Extend");
  await ui.click("Extend", ui.dialog);
  await expect(ui.dialog.getByRole("alert")).toContainText("metadata service");
  await ui.click("Cancel");
  await ui.open("events");
  await expect(ui.main).toContainText("Cannot load");
  await ui.inspect("outage events");
  await ui.open("overview");
  await expect(ui.region("Capacity")).toContainText("GiB used");
  await expect(ui.main).not.toContainText("The cluster is healthy");
  await ui.inspect("outage overview");
  await cluster.recover();
  await expect(ui.main).toContainText("The cluster is healthy");
  await expect(banner).toBeHidden();
});

test("without the API server, the open page says so and keeps its contents", async ({ page, ui, cluster }) => {
  await ui.signIn("overview");
  await expect(ui.main).toContainText("The cluster is healthy");
  cluster.kill("api");
  await expect(page.getByRole("alert")).toContainText("The API server does not respond");
  await expect(ui.region("Capacity")).toContainText("GiB used");
  await expect(ui.main).not.toContainText("The cluster is healthy");
  await cluster.recover();
  await expect(ui.main).toContainText("The cluster is healthy");
});

for (const [daemon, text] of [
  ["api", /The API server (is slow to|does not) respond/],
  ["mds.1", /The metadata service is down/],
  ["osd.4", /OSD_HUNG/],
] as const) {
  test(`a hung ${daemon} appears in the open page`, async ({ page, ui, cluster }) => {
    await ui.signIn("overview");
    await expect(ui.main).toContainText("The cluster is healthy");
    const stoppedAt = Date.now();
    cluster.kill(daemon, "SIGSTOP");
    try {
      await expect.poll(() => page.getByText(text).count(), { intervals: [50] }).toBeGreaterThan(0);
      console.log(`The hung ${daemon} appeared after ${Date.now() - stoppedAt} ms.`);
    } finally {
      cluster.kill(daemon, "SIGCONT");
    }
    await cluster.recover();
    await expect(ui.main).not.toContainText(text);
  });
}
