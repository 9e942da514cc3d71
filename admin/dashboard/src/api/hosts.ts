// The paths of hosts and OSDs. With a leading "#", each is also the link to its page.

export const hostPath = (name: string) => `/hosts/${encodeURIComponent(name)}`;
export const osdPath = (id: number) => `/osds/${id}`;
