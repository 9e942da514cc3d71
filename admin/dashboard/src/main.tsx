// The entry point: shows the sign-in page or, with a session, the dashboard.
import { render } from "preact";
import { useEffect } from "preact/hooks";
import { restoreSession } from "./api/session";
import { Loading } from "./components/states";
import { SignInPage } from "./pages/sign-in";
import { Shell } from "./shell/shell";
import { authentication, SessionContext } from "./state/authentication";
import { useStore } from "./state/store";

function App() {
  const current = useStore(authentication);
  useEffect(() => void restoreSession(), []);
  switch (current.state) {
    case "unknown":
      return <Loading />;
    case "signed-out":
      return <SignInPage reason={current.reason} />;
    case "signed-in":
      return (
        <SessionContext.Provider value={current.session}>
          <Shell />
        </SessionContext.Provider>
      );
  }
}

render(<App />, document.body);
