// What a user does in the dashboard. Elements are found by role and label, as assistive technology finds them.
import { AxeBuilder } from "@axe-core/playwright";
import { expect, type Locator, type Page } from "@playwright/test";
import type { Session } from "../../src/api/schema";
import type { Cluster } from "./cluster";

export class Dashboard {
  readonly main: Locator;
  readonly dialog: Locator;

  constructor(
    private readonly page: Page,
    private readonly cluster: Cluster,
  ) {
    this.main = page.getByRole("main");
    this.dialog = page.getByRole("dialog");
  }

  async open(route: string) {
    await this.page.goto(`${this.cluster.origin}/dashboard/#/${route}`);
  }

  async signIn(route: string, { user, password, project = "" } = this.cluster.admin) {
    await this.open(route);
    await this.fill({ "User name": user, Password: password, Project: project }, this.main);
    await this.click("Sign in");
    await expect(this.page.getByRole("banner")).toContainText(user);
  }

  region = (name: string) => this.page.getByRole("region", { name, exact: true });
  row = (text: string | RegExp) => this.main.getByRole("row").filter({ hasText: text });
  disk = (id: number) => this.page.getByRole("listitem", { name: `osd.${id}` });
  title = () => this.page.getByRole("heading", { level: 1 });

  async click(name: string, within: Locator | Page = this.page) {
    await within.getByRole("button", { name, exact: true }).click();
  }

  async fill(fields: Record<string, string>, within = this.dialog) {
    for (const [label, value] of Object.entries(fields)) await within.getByLabel(label, { exact: true }).fill(value);
  }

  /** Fills in, inspects and submits the open dialog, and expects the action to succeed. */
  async submit(verb: string, fields: Record<string, string> = {}) {
    await this.fill(fields);
    await this.inspect(`dialog ${verb}`);
    await this.click(verb, this.dialog);
    await expect(this.dialog).toBeHidden();
  }

  /** Expects the dialog to name a loss and to insist on its acknowledgement, and then submits it. */
  async acceptLoss(verb: string, loss: RegExp) {
    await expect(this.dialog).toContainText(loss);
    await this.dialog.locator("input[type=checkbox]:invalid").check();
    await this.submit(verb);
  }

  /** Sends a request that the page has no control for, in the page's session. Returns the HTTP status. */
  async statusOf(method: string, path: string): Promise<number> {
    const root = `${this.cluster.origin}/admin/v1`;
    const session = (await (await this.page.request.get(`${root}/session`)).json()) as Session;
    return (
      await this.page.request.fetch(root + path, { method, headers: { "X-CSRF-Token": session.csrf_token } })
    ).status();
  }

  /** Expects no finding of axe-core and no horizontal scrolling. Saves a screenshot if SCREENSHOTS names a directory. */
  async inspect(name: string) {
    await expect(this.page.getByRole("status", { name: "Loading" })).toHaveCount(0);
    if (process.env.SCREENSHOTS) {
      const path = `${process.env.SCREENSHOTS}/${name.replace(/\W+/g, "-")}.png`;
      await ((await this.dialog.isVisible())
        ? this.dialog.screenshot({ path })
        : this.page.screenshot({ path, fullPage: true }));
    }
    // The legacy mode saves opening a second page, and differs only for frames.
    const { violations } = await new AxeBuilder({ page: this.page }).setLegacyMode().analyze();
    expect
      .soft(
        violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)),
        name,
      )
      .toEqual([]);
    expect
      .soft(await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth), name)
      .toBeLessThanOrEqual(0);
  }
}
