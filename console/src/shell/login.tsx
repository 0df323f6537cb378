// The login. The session is a cookie that scripts cannot read, and the password is not kept.

import { useLayoutEffect } from "preact/hooks";
import { call } from "../api/client";
import { usePoll } from "../api/poll";
import { identity, loginNotice } from "../api/session";
import { startSignOn } from "../api/sign-on";
import { useStore } from "../store";
import { Field, useSubmit } from "../ui/form";
import { Notice } from "../ui/parts";
import { Brand } from "./brand";

export function Login() {
  const hasProvider = usePoll("GET /v1/sso", {}, 30_000).data?.enabled;
  const signOn = useSubmit(startSignOn);
  const { busy, error, onSubmit } = useSubmit(async (values) => {
    identity.set(await call("POST /v1/session", { body: { name: values("name"), password: values("password") } }));
  });
  useLayoutEffect(() => {
    document.title = "Log in · Chronik";
    document.querySelector("input")?.focus();
    return () => loginNotice.set("");
  }, []);
  return (
    <main class="login">
      <section class="stack">
        <h1>
          <Brand />
        </h1>
        <Notice tone="warn">{useStore(loginNotice)}</Notice>
        <Notice tone="warn">
          {!isSecureContext && "This connection has no TLS: the password is sent unencrypted."}
        </Notice>
        {hasProvider && (
          <form class="stack" onSubmit={signOn.onSubmit}>
            <button class="primary" aria-busy={signOn.busy}>
              Use single sign-on
            </button>
            <Notice tone="bad">{signOn.error}</Notice>
            <small>Or log in with a password of this cluster:</small>
          </form>
        )}
        <form class="stack" method="post" onSubmit={onSubmit}>
          <Field label="User" name="name" autocomplete="username" autocapitalize="off" required />
          <Field label="Password" name="password" type="password" autocomplete="current-password" required />
          <Notice tone="bad">{error}</Notice>
          <button class={hasProvider ? undefined : "primary"} aria-busy={busy}>
            Log in
          </button>
        </form>
      </section>
    </main>
  );
}
