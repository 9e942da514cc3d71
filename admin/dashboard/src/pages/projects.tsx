// The projects of the built-in identity service.
import type { ProjectAccount } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge } from "../components/indicators";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { CreateProjectDialog, DeleteProjectDialog } from "../dialogs/projects";
import { NONE, number } from "../format";
import { IdentityPage, nameInDomain } from "../panels/identity";
import { useSession } from "../state/authentication";

const state = ({ enabled }: ProjectAccount) => (enabled ? <Badge tone="ok">Enabled</Badge> : <Badge>Disabled</Badge>);

const actions = (project: ProjectAccount) => (
  <DialogButton class="small danger" dialog={<DeleteProjectDialog project={project} />}>
    Delete
  </DialogButton>
);

export function ProjectsPage() {
  const { change_users } = useSession();
  return (
    <IdentityPage
      title="Projects"
      subtitle="The members of a project see only its volumes, and share its quotas."
      actions={
        <DialogButton class="primary" dialog={<CreateProjectDialog />}>
          Create project
        </DialogButton>
      }
    >
      <PagedList<ProjectAccount>
        path="/projects"
        noun="projects"
        empty={
          <Empty icon="user" title="No projects">
            Create one for each team that manages its own volumes.
          </Empty>
        }
        columns={[
          { title: "Name", kind: "text", cell: nameInDomain },
          { title: "Description", kind: "text", cell: (project) => project.description || NONE },
          { title: "State", cell: state },
          { title: "Users", kind: "number", cell: (project) => number(project.users) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_users },
        ]}
      />
    </IdentityPage>
  );
}
