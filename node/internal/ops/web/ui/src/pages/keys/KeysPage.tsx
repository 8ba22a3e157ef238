import { Empty } from "../../components/Empty";
import { Page } from "../../components/Page";
import { Prose } from "../../components/Prose";
import type { PageProps } from "../../shell/props";
import { Inspector } from "./Inspector";
import { TopKeyTables } from "./TopKeyTables";

export function KeysPage({ session, status }: PageProps) {
  return (
    <Page title="Keys">
      {session.can_read_keys ? (
        <>
          <Inspector />
          <TopKeyTables now={status.now} />
        </>
      ) : (
        <div class="card">
          <Empty title="This page needs the admin role">
            It shows the names of keys, which can be sensitive.{" "}
            {session.keys_refusal && <Prose text={session.keys_refusal} />}
          </Empty>
        </div>
      )}
    </Page>
  );
}
