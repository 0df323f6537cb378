// Starts the console: the login if the server asks for one, or else the pages.

import { render } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { refresh, usePoll } from "./api/poll";
import { identity } from "./api/session";
import { finishSignOn } from "./api/sign-on";
import { Brand } from "./shell/brand";
import { Login } from "./shell/login";
import { Shell } from "./shell/shell";
import { useStore } from "./store";
import { Failure } from "./ui/parts";

/** Keeps asking, because a user's role can change. */
function Session() {
  const response = usePoll("GET /v1/whoami", {}, 10_000);
  const user = useStore(identity);
  useLayoutEffect(() => {
    if (response.data) identity.set(response.data);
  }, [response.data]);
  return user ? (
    <Shell user={user} />
  ) : (
    <main class="login">
      <div class="stack">
        <Brand />
        <Failure of={response} />
        <small>Connecting to the cluster…</small>
      </div>
    </main>
  );
}

const Console = () => (useStore(identity) === null ? <Login /> : <Session />);

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) refresh();
});
void finishSignOn().then(() => render(<Console />, document.getElementById("console") ?? document.body));
