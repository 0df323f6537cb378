// A field for a time, which shows how it understands its text.

import { useState } from "preact/hooks";
import { preciseTime } from "../format";
import { parseTime } from "../time";
import { Field } from "./form";

const FORMS = "A date, Unix time, or an age (1h30m)";

const textOf = (ms: number) => preciseTime(ms).replace(/\.000$/, "");

function hintOf(text: string): string {
  try {
    const result = textOf(parseTime(text));
    return result === text ? FORMS : result;
  } catch {
    return FORMS;
  }
}

/** `initial` is in milliseconds since 1970. */
export function TimeField({ label, name, initial }: { label: string; name: string; initial?: string }) {
  const defaultValue = initial ? textOf(Number(initial)) : "";
  const [text, setText] = useState(defaultValue);
  return (
    <Field
      {...{ label, name, defaultValue }}
      class="long"
      hint={hintOf(text)}
      onInput={(event) => setText(event.currentTarget.value)}
      required
    />
  );
}
