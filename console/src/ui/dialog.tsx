// The one open dialog, and the message after it.
//
// Invariant: a dialog keeps the values with which it was opened. A refresh of the page behind it cannot change what the
// user confirms.

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { has, type Role } from "../api/session";
import { Store, useStore } from "../store";
import type { Parent } from "./parts";

const TOAST_MS = 6000;
const TEXT_OF_FORM = "form :is(textarea, input:not([type=checkbox], [type=radio]))";

export const dialog = new Store<VNode | null>(null);
export const toast = new Store("");
export const closeDialog = () => dialog.set(null);

export function Overlays() {
  const message = useStore(toast);
  useEffect(() => {
    const timer = setTimeout(() => toast.set(""), TOAST_MS);
    return () => clearTimeout(timer);
  }, [message]);
  useLayoutEffect(() => closeDialog, []);
  return (
    <>
      {useStore(dialog)}
      <div class="toast" role="status">
        {message || null}
      </div>
    </>
  );
}

export interface DialogProps extends Parent {
  title: string;
  shape?: "wide" | "drawer";
}

export function Dialog({ title, shape, children }: DialogProps) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = ref.current;
    element?.showModal();
    element?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    // This returns the focus to where it was.
    return () => element?.close();
  }, []);
  const hasTyped = useRef(false);
  const [isKept, setKept] = useState(false);
  const onInput = ({ target }: Event) => {
    hasTyped.current ||= target instanceof Element && target.matches(TEXT_OF_FORM);
  };
  /** Browsers let a page refuse only the first of two cancel events, so the key itself is refused too. */
  const keepTyped = (event: Event) => {
    const keeps = hasTyped.current && event.cancelable;
    if (keeps) event.preventDefault();
    setKept(keeps);
    return keeps;
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === "Escape") keepTyped(event);
  };
  // Closing a file chooser sends this event as well.
  const onCancel = (event: Event) => {
    if (event.target === ref.current && !keepTyped(event)) closeDialog();
  };
  return (
    <dialog ref={ref} class={shape} aria-label={title} {...{ onInput, onKeyDown, onCancel }}>
      <header>
        <h2>{title}</h2>
        <button class="quiet" aria-label="Close" onClick={closeDialog}>
          ✕
        </button>
      </header>
      <div class="stack">
        {isKept && (
          <div class="notice plain" role="status">
            Escape keeps what you have typed. To discard it, choose Cancel.
          </div>
        )}
        {children}
      </div>
    </dialog>
  );
}

/** A button that opens its child as the dialog. `refusal` disables it, and says why. */
export function Opens(props: {
  label: string;
  needs?: Role;
  refusal?: string;
  style?: "primary" | "danger" | "link";
  children: VNode;
}) {
  const refusal = props.needs && !has(props.needs) ? `Needs the role ${props.needs}` : props.refusal;
  return (
    <button
      type="button"
      class={props.style}
      disabled={Boolean(refusal)}
      title={refusal}
      onClick={() => dialog.set(props.children)}
    >
      {props.label}
    </button>
  );
}
