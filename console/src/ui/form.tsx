// Forms. The browser keeps the values, and an error leaves them in place.

import type { InputHTMLAttributes, TargetedEvent, TextareaHTMLAttributes } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError, messageOf } from "../api/client";
import { refresh } from "../api/poll";
import { closeDialog, Dialog, dialog, type DialogProps, toast } from "./dialog";
import { Notice, type Parent } from "./parts";

const CONFLICT = 409;

/** Returns the text of a field, which is empty if the form lacks it. */
export type Values = (name: string) => string;

/** Parses a field only if the user has changed it. A request that leaves out the others keeps what is set elsewhere. */
export type IfEdited = <T>(name: string, parse: (text: string) => T) => T | undefined;

export function valuesOf(form: HTMLFormElement): Values {
  const data = new FormData(form);
  return (name) => {
    const value = data.get(name);
    return typeof value === "string" ? value : "";
  };
}

export const optionalNumber = (text: string) => (text ? Number(text) : undefined);

export function useSubmit(action: (values: Values) => Promise<void>) {
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  const onSubmit = (event: TargetedEvent<HTMLFormElement>) => {
    event.preventDefault();
    if (state.busy) return;
    const form = event.currentTarget;
    setState({ busy: true });
    action(valuesOf(form)).then(
      () => setState({}),
      (error: unknown) => (form.isConnected ? setState({ error: messageOf(error) }) : toast.set(messageOf(error))),
    );
  };
  return { ...state, onSubmit };
}

/** What a form would do. An edit discards it, even while its request is in flight. */
export function usePreview<T>() {
  const [preview, setPreview] = useState<T>();
  const edits = useRef(0);
  const load = async (response: Promise<T>) => {
    const before = edits.current;
    const loaded = await response;
    if (edits.current === before) setPreview(loaded);
    return null;
  };
  const onInput = () => {
    edits.current += 1;
    setPreview(undefined);
  };
  /** Sends the change that the preview showed. If its state no longer holds, the form offers a new preview. */
  const confirm = <R,>(response: Promise<R>) =>
    response.catch((error: unknown) => {
      if (error instanceof ApiError && error.status === CONFLICT) onInput();
      throw error;
    });
  return { confirm, preview, load, onInput };
}

interface FormProps extends DialogProps {
  submit: string;
  danger?: boolean;
  disabled?: boolean;
  /** What the user confirms by submitting again. */
  warning?: string;
  /** Returns what was done, which closes the dialog, or null to keep it open. */
  action: (values: Values, ifEdited: IfEdited) => Promise<string | null>;
  onInput?: (event: Event) => void;
}

/** A double click or a held Enter key would confirm a preview that the user has not seen. */
function ignoreRepeat(event: KeyboardEvent | MouseEvent) {
  if ("key" in event ? event.key === "Enter" && event.repeat : event.detail > 1) event.preventDefault();
}

export function FormDialog({ submit, danger, disabled, warning, action, onInput, children, ...frame }: FormProps) {
  const form = useRef<HTMLFormElement>(null);
  const initial = useRef<Values>(null);
  useLayoutEffect(() => {
    initial.current = form.current && valuesOf(form.current);
  }, []);
  const { busy, error, onSubmit } = useSubmit(async (values) => {
    const own = dialog.value;
    const ifEdited: IfEdited = (name, parse) =>
      values(name) === initial.current?.(name) ? undefined : parse(values(name));
    const done = await action(values, ifEdited).finally(refresh);
    if (done === null) return;
    if (dialog.value === own) closeDialog();
    toast.set(done);
  });
  const footer = useRef<HTMLElement>(null);
  // In a tall dialog, the error and the buttons would be below the edge.
  useLayoutEffect(() => {
    if (error ?? warning) footer.current?.scrollIntoView();
  }, [error, warning]);
  return (
    <Dialog {...frame}>
      <form
        ref={form}
        class="stack"
        onSubmit={onSubmit}
        onInput={onInput}
        onKeyDown={ignoreRepeat}
        autocomplete="off"
        spellcheck={false}
      >
        {children}
        <Notice tone="warn">{warning}</Notice>
        <Notice tone="bad">{error}</Notice>
        <footer ref={footer} class="actions">
          <button type="button" onClick={closeDialog}>
            {busy ? "Hide" : "Cancel"}
          </button>
          <button
            class={danger ? "primary danger" : "primary"}
            disabled={disabled}
            aria-busy={busy}
            onClick={ignoreRepeat}
          >
            {submit}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}

/** Asks before a step that cannot be taken back. With `typed`, the user has to enter that name. */
export function Confirm(
  props: Parent & { title: string; submit: string; done: string; typed?: string; action: () => Promise<unknown> },
) {
  const { typed } = props;
  const action = async (values: Values) => {
    if (typed && values("typed") !== typed) throw new Error(`The name is not "${typed}".`);
    await props.action();
    return props.done;
  };
  return (
    <FormDialog title={props.title} submit={props.submit} danger action={action}>
      <p>{props.children}</p>
      {typed && <Field label="Type its name to confirm" name="typed" required />}
    </FormDialog>
  );
}

interface Labelled {
  label: string;
  name: string;
  hint?: string;
}

function Frame({ id, label, hint, children }: Parent & { id: string; label: string; hint?: string }) {
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children}
      {hint && <small>{hint}</small>}
    </div>
  );
}

export function Field({ label, hint, ...input }: Labelled & InputHTMLAttributes) {
  const id = useId();
  return (
    <Frame {...{ id, label, hint }}>
      <input id={id} aria-description={hint} {...input} />
    </Frame>
  );
}

export function Lines({ label, hint, ...area }: Labelled & TextareaHTMLAttributes & { rows: number }) {
  const id = useId();
  return (
    <Frame {...{ id, label, hint }}>
      <textarea id={id} aria-description={hint} {...area} />
    </Frame>
  );
}

/** `options` are values, or labels by value. */
export function Choice(
  props: Labelled & {
    options: string[] | Record<string, string>;
    initial?: string;
    onChange?: (value: string) => void;
  },
) {
  const { label, hint, options } = props;
  const id = useId();
  const pairs = Array.isArray(options) ? options.map((value) => [value, value]) : Object.entries(options);
  return (
    <Frame {...{ id, label, hint }}>
      <select id={id} name={props.name} onChange={(event) => props.onChange?.(event.currentTarget.value)}>
        {pairs.map(([value, text]) => (
          <option key={value} value={value} selected={value === props.initial}>
            {text}
          </option>
        ))}
      </select>
    </Frame>
  );
}

export function Check({ label, name, initial }: Labelled & { initial?: boolean }) {
  return (
    <label class="check">
      <input type="checkbox" name={name} defaultChecked={initial} />
      {label}
    </label>
  );
}

export const Row = ({ children }: Parent) => <div class="row">{children}</div>;
