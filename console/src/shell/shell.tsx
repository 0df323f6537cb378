// The frame around all pages: the menu, the cluster's health, and the keys.

import { Fragment } from "preact";
import { useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { refresh } from "../api/poll";
import { has, identity, loginNotice } from "../api/session";
import { plural } from "../format";
import { HealthBadge } from "../pages/health";
import { WithoutRole } from "../pages/without-role";
import { link, currentPage } from "../router";
import { useStore } from "../store";
import { closeDialog, dialog, Overlays, toast } from "../ui/dialog";
import { Empty, Heading, Notice } from "../ui/parts";
import { Brand, Icon } from "./brand";
import { PAGES } from "./pages";
import { Palette } from "./palette";
import { ThemeChoice } from "./theme";

const focus = (selector: string) =>
  document.querySelector<HTMLElement>(selector)?.focus({ preventScroll: selector === "main" });
const openPalette = () => dialog.set(<Palette />);

function onKeyDown(event: KeyboardEvent) {
  if (dialog.value || event.altKey) return;
  const isCommand = event.ctrlKey || event.metaKey;
  const isPlain = !isCommand && !document.activeElement?.matches("input, select, textarea");
  if (isCommand && event.key === "k" && has("read")) openPalette();
  else if (isPlain && event.key === "/") focus("main input[type=search]");
  else if (isPlain && event.key === "r") refresh();
  else return;
  event.preventDefault();
}

/** After a failure, the browser may or may not have its cookie. The next response shows which. */
function logOut() {
  call("DELETE /v1/session", {}).then(
    () => {
      loginNotice.set("");
      identity.set(null);
    },
    (error: unknown) => {
      loginNotice.set(`The logout has failed: ${messageOf(error)}`);
      toast.set(loginNotice.value);
      refresh();
    },
  );
}

function User({ user: { name, role, source, groups = [] } }: { user: Api["Identity"] }) {
  return (
    <>
      <div class="user">
        <span>
          <b>{name}</b>
          <small>{role ?? "no role"}</small>
          {source === "token" && <small>single sign-on</small>}
        </span>
        <button onClick={logOut}>Log out</button>
      </div>
      {groups.length > 0 && (
        <details>
          <summary>{plural(groups.length, "group")}</summary>
          {groups.map((group) => (
            <small key={group}>{group}</small>
          ))}
        </details>
      )}
    </>
  );
}

function Content({ path }: { path: string[] }) {
  const [first, id] = path;
  const [error] = useErrorBoundary(reportError) as [unknown, unknown];
  if (error) return <Notice tone="bad">This page has failed: {messageOf(error)}</Notice>;
  if (!has("read")) return <WithoutRole path={path} />;
  const page = PAGES.find((one) => one.path === first);
  if (!page)
    return (
      <>
        <Heading title="Not found" />
        <Empty>There is no such page.</Empty>
      </>
    );
  if (page.needs && !has(page.needs))
    return (
      <>
        <Heading title={page.title} />
        <Empty>This page needs the role {page.needs}.</Empty>
      </>
    );
  return page.Item && id !== undefined ? <page.Item id={id} /> : <page.List />;
}

function Menu({ current }: { current?: string }) {
  return (
    <nav aria-label="Main">
      <button onClick={openPalette}>
        Go to… <kbd>Ctrl K</kbd>
      </button>
      {PAGES.map(({ part, path, title, icon, needs }) => (
        <Fragment key={path}>
          {part && <small>{part}</small>}
          {has(needs ?? "read") && (
            <a href={link([path])} aria-current={path === current && "page"}>
              <Icon path={icon} />
              {title}
            </a>
          )}
        </Fragment>
      ))}
    </nav>
  );
}

export function Shell({ user }: { user: Api["Identity"] }) {
  const { path } = useStore(currentPage);
  const [isMenuOpen, setMenuOpen] = useState(false);
  useLayoutEffect(() => {
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  useLayoutEffect(() => {
    closeDialog();
    setMenuOpen(false);
    focus("main");
    scrollTo(0, 0);
  }, [link(path)]);
  return (
    <div class="shell">
      <button class="skip" onClick={() => focus("main")}>
        Skip to the page
      </button>
      <aside class={isMenuOpen ? "open" : undefined}>
        <header>
          <a href={link([])}>
            <Brand />
          </a>
          {has("read") && <HealthBadge />}
          <button class="menu" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
            Menu
          </button>
        </header>
        {has("read") && <Menu current={path[0]} />}
        <footer>
          {user.login_required && <User user={user} />}
          <ThemeChoice />
          <small>Times are in {Intl.DateTimeFormat().resolvedOptions().timeZone}</small>
        </footer>
      </aside>
      <main class="stack" tabIndex={-1}>
        {user.without_controller && (
          <Notice tone="warn">
            No controller answers. You can still read and write the records of{" "}
            <a href={link(["topics"])}>your topics</a>.
          </Notice>
        )}
        <Content key={link(path)} path={path} />
      </main>
      <Overlays />
    </div>
  );
}
