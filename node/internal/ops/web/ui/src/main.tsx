import { render } from "preact";
import { checkAccess } from "./api/session";
import { App } from "./shell/App";

void checkAccess();
render(<App />, document.body);
