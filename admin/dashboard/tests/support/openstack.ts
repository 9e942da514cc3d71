// Creates users, and resources of projects, through the cluster's OpenStack APIs.
import { randomUUID } from "node:crypto";
import { expect } from "@playwright/test";
import type { Account, Cluster } from "./cluster";

export class OpenStack {
  private token = "";

  private constructor(private readonly origin: string) {}

  static async signIn(cluster: Cluster, { user, password, project = "admin" } = cluster.admin) {
    const client = new OpenStack(cluster.origin);
    const domain = { name: "Default" };
    const identity = { methods: ["password"], password: { user: { name: user, password, domain } } };
    const response = await client.call("POST", "/identity/v3/auth/tokens", {
      auth: { identity, scope: { project: { name: project, domain } } },
    });
    client.token = response.headers.get("X-Subject-Token") ?? "";
    return client;
  }

  private async call(method: string, path: string, body?: object) {
    const headers = { "Content-Type": "application/json", "X-Auth-Token": this.token };
    const response = await fetch(this.origin + path, { method, headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response;
  }

  private async post(root: string, kind: string, fields: object): Promise<string> {
    const response = await this.call("POST", `${root}/${kind}s`, { [kind]: fields });
    return ((await response.json()) as Record<string, { id: string }>)[kind]?.id ?? "";
  }

  /** Creates a resource, waits until it is available, and returns its id. */
  async create(kind: "volume" | "snapshot" | "backup", fields: object): Promise<string> {
    const id = await this.post("/v3", kind, fields);
    const show = async (): Promise<unknown> => (await this.call("GET", `/v3/${kind}s/${id}`)).json();
    await expect.poll(show).toMatchObject({ [kind]: { status: "available" } });
    return id;
  }

  /** Creates a user with a role in a new project or, without a project, in the whole system. */
  async addUser(user: string, role: string, project?: string): Promise<Account> {
    const password = randomUUID();
    const userId = await this.post("/identity/v3", "user", { name: user, password });
    const scope = project ? `projects/${await this.post("/identity/v3", "project", { name: project })}` : "system";
    const response = await this.call("GET", `/identity/v3/roles?name=${role}`);
    const { roles } = (await response.json()) as { roles: [{ id: string }] };
    await this.call("PUT", `/identity/v3/${scope}/users/${userId}/roles/${roles[0].id}`);
    return { user, password, project };
  }
}
