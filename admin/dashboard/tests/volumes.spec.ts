import { qemuIo } from "./support/cluster";
import { expect, test } from "./support/fixtures";

test("create and extend; a refusal keeps the form's input", async ({ page, ui, cluster }) => {
  await cluster.run("volume create taken --size 1GiB");
  await ui.signIn("volumes");
  await ui.click("Create volume");
  await ui.fill({ Name: "taken", Size: "64" });
  await page.getByLabel("Unit").selectOption("MiB");
  await page.getByLabel("Provisioning").selectOption("lazy");
  await ui.click("Create");
  await expect(ui.dialog.getByRole("alert")).toContainText("exists");
  await ui.submit("Create", { Name: "fresh" });
  await expect(ui.title()).toHaveText("fresh");
  expect(await cluster.json("volume show fresh")).toMatchObject({ size: 64 * 2 ** 20, provision: "lazy" });

  await ui.click("Extend");
  await ui.fill({ "New size": "0.01" });
  await ui.click("Extend", ui.dialog);
  await expect(ui.dialog.getByRole("alert")).toContainText("larger than 64 MiB");
  await ui.submit("Extend", { "New size": "0.25" });
  await expect(ui.region("Summary")).toContainText("256 MiB");
  expect(await cluster.json("volume show fresh")).toMatchObject({ size: 2 ** 28 });
  await ui.open("audit");
  await expect(ui.row("VolumeExtend").first()).toContainText(/admin via .*Extended volume fresh to/);
});

test("snapshot, clone and revert give the snapshot's data", async ({ ui, cluster }) => {
  await cluster.run("volume create db --size 1GiB");
  await cluster.io("db", "write -P 1 0 64k");
  await ui.signIn("volumes/db");
  await ui.click("Take snapshot");
  await ui.submit("Take snapshot", { Name: "monday" });
  await cluster.io("db", "write -P 2 0 64k");

  await ui.click("Clone", ui.row("monday"));
  await ui.submit("Clone", { Name: "staging" });
  await expect(ui.title()).toHaveText("staging");
  await cluster.io("staging", "read -P 1 0 64k");
  const tree = ui.region("Snapshot and clone tree");
  await expect(tree.locator("li li li")).toContainText("staging");
  await tree.getByRole("link", { name: "db" }).click();

  await ui.click("Revert", ui.row("monday"));
  await ui.acceptLoss("Revert", /Everything written to db since .* will be lost/);
  await cluster.io("db", "read -P 1 0 64k");

  await ui.click("Delete", ui.row("before-revert-"));
  await ui.acceptLoss("Delete snapshot", /Snapshot before-revert-.* will be lost/);
  await ui.click("Delete", ui.row("monday"));
  await ui.acceptLoss("Delete snapshot", /Snapshot monday.* will be lost/);
  await expect(ui.main).toContainText("No snapshots");
  expect(await cluster.json("volume show db")).toMatchObject({ snapshots: [] });
});

test("attach gives a URI that works, and the page shows the client's load until it is detached", async ({
  page,
  ui,
  cluster,
}) => {
  await cluster.run("volume create busy --size 1GiB");
  await ui.signIn("volumes/busy");
  await ui.click("Attach");
  await page.getByLabel("Gateway").selectOption("gateway.1");
  await ui.submit("Attach");
  await expect(page.getByRole("group", { name: "libvirt XML" })).toContainText("<source protocol='nbd' name='busy'");
  await ui.click("Copy", page.getByRole("group", { name: "URI" }));
  await expect(page.getByRole("button", { name: "Copied" })).toBeVisible();
  await qemuIo(await page.evaluate(() => navigator.clipboard.readText()), "write 0 4k");

  await cluster.withLoad("busy", async () => {
    await ui.open("overview");
    await ui.region("Busiest volumes").getByRole("link", { name: "busy" }).click();
    await expect(page.getByRole("table", { name: "Clients" })).toContainText("NBD");
    await expect(page.getByRole("img", { name: /^IOPS over time. The peak is [1-9]/ })).toBeVisible();
    await expect(ui.region("Latency breakdown")).toContainText(/osd\.\d on node\d/);
    await page.getByText("Inside osd.").first().click();
    await ui.inspect("volume under load");
    const day = page.waitForResponse("**/history?range=24h");
    await ui.click("1 day");
    expect((await day).ok()).toBe(true);
    await ui.click("Detach");
    await ui.acceptLoss("Detach", /disconnects 1 client/);
  });
  expect(await cluster.json("volume show busy")).toMatchObject({ attachments: [] });
});

test("detaching a non-persistent disk warns that its writes are lost", async ({ ui, cluster }) => {
  await cluster.run("volume create kiosk --size 1GiB --disk-mode independent-nonpersistent");
  await cluster.run("volume attach kiosk");
  await ui.signIn("volumes/kiosk");
  await ui.click("Detach");
  await ui.acceptLoss("Detach", /everything written since it was attached will be lost/);
});

test("QoS sets and clears limits, and keeps the other settings", async ({ ui, cluster }) => {
  await cluster.run("volume create limited --size 1GiB");
  await cluster.run("qos set limited total_iops_sec=100 total_iops_sec_burst=900 read_bytes_sec=10MB weight=5");
  await ui.signIn("volumes/limited");
  await expect(ui.region("Summary")).toContainText("Total IOPS: 100");
  await ui.click("QoS");
  await ui.submit("Save", { "Total IOPS": "500", "Write MiB/s": "2", "Share weight": "" });
  await expect(ui.region("Summary")).toContainText("Total IOPS: 500");
  const { qos } = await cluster.json<{ qos: unknown }>("volume show limited");
  expect(qos).toEqual({
    total_iops_sec: 500,
    total_iops_sec_burst: 900,
    read_bytes_sec: 1e7,
    write_bytes_sec: 2 ** 21,
  });
});

test("a deleted volume is restored with its data, or purged", async ({ ui, cluster }) => {
  await cluster.run("volume create ledger --size 1GiB");
  await cluster.io("ledger", "write -P 7 0 64k");
  await ui.signIn("volumes/ledger");
  await ui.click("Delete volume");
  await ui.submit("Move to bin");
  await ui.open("bin");
  await expect(ui.row("ledger")).toBeVisible();
  await ui.inspect("bin with a volume");
  await ui.click("Restore", ui.row("ledger"));
  await ui.submit("Restore", { "New name": "restored" });
  await expect(ui.title()).toHaveText("restored");
  await cluster.io("restored", "read -P 7 0 64k");

  await cluster.run("volume delete restored --defer 1h");
  await expect(ui.title()).toHaveText("Volume not found");
  await ui.open("bin");
  await ui.click("Purge", ui.row("restored"));
  await ui.acceptLoss("Purge", /All data of restored \(1 GiB\) will be lost/);
  expect(await cluster.run("bin list")).not.toContain("restored");
});

test("permanent deletion names the snapshots that are lost", async ({ page, ui, cluster }) => {
  await cluster.run("volume create scratch --size 1GiB");
  await cluster.run("snapshot create scratch@friday");
  await ui.signIn("volumes/scratch");
  await expect(ui.row("friday")).toBeVisible();
  await ui.click("Delete volume");
  await page.getByLabel("Time in the bin").selectOption("0");
  await ui.acceptLoss("Delete permanently", /scratch \(1 GiB\) and its 1 snapshot will be lost.*friday/);
  await expect.poll(() => cluster.run("volume list")).not.toContain("scratch");
  expect(await cluster.run("bin list")).not.toContain("scratch");
});

test("the list is searched and paged, and Back returns to the same page", async ({ page, ui, cluster }) => {
  await cluster.run("volume create template --size 1MiB");
  await cluster.run("snapshot create template@base");
  await cluster.run("volume clone template@base --count 30 --name-template vdi-%02d");
  await ui.signIn("volumes");
  await page.getByRole("searchbox").fill("vdi-");
  await expect(ui.main).toContainText("1–25 of 30");
  await ui.click("Next");
  await expect(ui.row("vdi-")).toHaveCount(5);
  await page.getByRole("link", { name: "vdi-30" }).click();
  await expect(ui.title()).toHaveText("vdi-30");
  await page.goBack();
  await expect(ui.main).toContainText("26–30 of 30");
  await page.getByRole("searchbox").fill("a&b=#?%");
  await expect(ui.main).toContainText("Nothing matches “a&b=#?%”");
});
