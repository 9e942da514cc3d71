// What the pages of users and projects share.
import type { ComponentChildren } from "preact";
import { Page } from "../components/layout";
import { Empty } from "../components/states";
import { useSession } from "../state/authentication";

interface IdentityPageProps {
  title: string;
  subtitle: string;
  actions: ComponentChildren;
  children: ComponentChildren;
}

export function IdentityPage({ actions, ...page }: IdentityPageProps) {
  const { keystone, change_users } = useSession();
  if (keystone === null) return <Page {...page} actions={change_users && actions} />;
  return (
    <Page title={page.title}>
      <Empty icon="user" title="Keystone manages the users, projects and roles">
        Change them in Horizon or with the <code>openstack</code> command. This cluster uses <code>{keystone}</code>.
      </Empty>
    </Page>
  );
}

export const nameInDomain = ({ name, domain }: { name: string; domain: string }) => (
  <>
    <bdi>{name}</bdi>
    {domain !== "Default" && <small> in the domain {domain}</small>}
  </>
);
