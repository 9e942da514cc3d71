// Every test gets the cluster and a page, and fails on a script error, a CSP violation or a request to another origin.
import { basename, join } from "node:path";
import { test as base, expect } from "@playwright/test";
import { Cluster } from "./cluster";
import { Dashboard } from "./dashboard";

export { expect };

export const test = base.extend<{ ui: Dashboard }, { cluster: Cluster }>({
  cluster: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
    async ({}, use, { project }) => {
      const cluster = new Cluster();
      try {
        await cluster.create();
        await use(cluster);
      } finally {
        await cluster.destroy(project.outputDir);
      }
    },
    { scope: "worker", timeout: 400_000 },
  ],

  ui: async ({ page, cluster }, use) => {
    const faults: string[] = [];
    page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
    page.on("console", (message) => {
      if (/Content.Security.Policy|Trusted/.test(message.text())) faults.push(message.text());
    });
    page.on("request", (request) => {
      if (new URL(request.url()).origin !== cluster.origin) faults.push(`request to ${request.url()}`);
    });
    const bundle = process.env.BUNDLE;
    if (bundle)
      await page
        .context()
        .route("**/app.{js,css}", (route) => route.fulfill({ path: join(bundle, basename(route.request().url())) }));
    await use(new Dashboard(page, cluster));
    expect(faults).toEqual([]);
  },
});
