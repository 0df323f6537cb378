// Keeps a response fresh while its page is visible. Each poll has at most one request in flight.

import { useEffect, useState } from "preact/hooks";
import { Store, useStore } from "../store";
import { type ResponseBody, ApiError, call, type Input, messageOf, type Route, urlOf } from "./client";

export interface Polled<T> {
  /** The last response. It stays during a temporary failure. */
  data?: T;
  error?: string;
  /** The server has responded that what was asked for does not exist. */
  isMissing?: boolean;
}

const refreshes = new Store(0);

/** Makes all polls ask now. */
export function refresh() {
  refreshes.set(refreshes.value + 1);
}

export function usePoll<R extends Route>(route: R, input: Input<R>, intervalMs = 5000): Polled<ResponseBody<R>> {
  return useFresh(urlOf(route, input), (signal) => call(route, input, signal), intervalMs);
}

/** Like `usePoll`, for any requests that change nothing. `key` names all that `load` depends on. */
export function useFresh<T>(key: string, load: (signal: AbortSignal) => Promise<T>, intervalMs: number): Polled<T> {
  const [state, setState] = useState<Polled<T>>({});
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const ask = async () => {
      try {
        const data = await load(stop.signal);
        if (!stop.signal.aborted) setState({ data });
      } catch (error) {
        const keeps = error instanceof ApiError && error.isTemporary;
        const failure = { error: messageOf(error), isMissing: error instanceof ApiError && error.status === 404 };
        if (!stop.signal.aborted) setState((old) => ({ data: keeps ? old.data : undefined, ...failure }));
      }
      // The shell refreshes when the page is visible again.
      if (!stop.signal.aborted && !document.hidden) timer = window.setTimeout(() => void ask(), intervalMs);
    };
    void ask();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [key, useStore(refreshes)]);
  return state;
}
