// List and watch: keeps a set of table rows equal to the cluster's, across broken connections and compaction.

import { backoff, sleep } from "../lib/time";
import { ApiError } from "./http";
import type { KubeObject, Status } from "./types";

export interface ColumnDefinition {
  name: string;
  type?: string;
  priority?: number;
  description?: string;
}

export interface Row<T extends KubeObject = KubeObject> {
  /** Namespace and name. */
  key: string;
  cells: unknown[];
  object: T;
  /** When the cells were printed; durations in them are relative to this. */
  received: number;
}

/** A Table; or a plain list or object, from a server that prints none. */
export interface Page {
  kind?: string;
  metadata?: { resourceVersion?: string; continue?: string };
  columnDefinitions?: ColumnDefinition[] | null;
  rows?: { cells: unknown[]; object: KubeObject }[] | null;
  items?: KubeObject[] | null;
}

export interface WatchEvent {
  type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  object: Page & Status;
}

export interface Source {
  list(continueToken: string | undefined): Promise<Page>;
  canWatch(): Promise<boolean>;
  /** Resolves when the stream ends. */
  watch(resourceVersion: string, onEvent: (event: WatchEvent) => void): Promise<void>;
}

const POLL_MS = 5000;
/** A watch that lasted this long was working, even if nothing changed. */
const SETTLED_MS = 1000;
/** A change of leader fails a few attempts; only more of them are worth a message. */
const QUIET_FAILURES = 5;

function rowsOf(page: Page): Row[] {
  const plain = (object: KubeObject) => ({ cells: [object.metadata.name], object });
  const rows =
    page.kind === "Table"
      ? (page.rows ?? [])
      : (page.items ?? (page.items === null ? [] : [page as KubeObject])).map(plain);
  const received = Date.now();
  return rows.map(({ cells, object }) => {
    object.metadata.managedFields = undefined;
    return { key: `${object.metadata.namespace ?? ""}/${object.metadata.name}`, cells, object, received };
  });
}

export class Reflector {
  columns: ColumnDefinition[] = [{ name: "Name" }];
  rows = new Map<string, Row>();
  /** Whether a whole list has been read. */
  loaded = false;
  error?: ApiError;
  private version = "";
  private failures = 0;

  constructor(
    private readonly source: Source,
    private readonly onChange: () => void,
  ) {}

  async run(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      try {
        if (!this.version) await this.list();
        if (stop.aborted) return;
        if (this.version && (await this.source.canWatch())) {
          await this.watch();
        } else {
          this.version = "";
          await sleep(POLL_MS, stop);
        }
      } catch (caught) {
        await sleep(this.fail(ApiError.from(caught)), stop);
      }
    }
  }

  /** Records a failure, and returns how long to wait. */
  private fail(error: ApiError): number {
    this.failures += 1;
    const isRefusal = error.code >= 400 && error.code < 500 && error.code !== 429;
    if (isRefusal) this.version = "";
    if (error.code === 410) return backoff(this.failures);
    if (error.code === 403 || error.code === 404) this.rows = new Map();
    if (isRefusal || !this.loaded || this.failures >= QUIET_FAILURES) this.report(error);
    return isRefusal ? POLL_MS : backoff(this.failures);
  }

  private report(error: ApiError | undefined): void {
    if (this.error?.message === error?.message) return;
    this.error = error;
    this.onChange();
  }

  /** The first list is shown page by page. A later one replaces the rows when it is whole. */
  private async list(): Promise<void> {
    const rows = new Map<string, Row>();
    let page: Page | undefined;
    do {
      page = await this.source.list(page?.metadata?.continue);
      if (page.columnDefinitions?.length && JSON.stringify(page.columnDefinitions) !== JSON.stringify(this.columns)) {
        this.columns = page.columnDefinitions;
      }
      for (const row of rowsOf(page)) rows.set(row.key, row);
      if (!this.loaded && page.metadata?.continue) {
        this.rows = rows;
        this.onChange();
      }
    } while (page.metadata?.continue);
    this.rows = rows;
    this.version = page.metadata?.resourceVersion ?? "";
    this.loaded = true;
    this.error = undefined;
    this.onChange();
  }

  private async watch(): Promise<void> {
    let status: Status = { message: "The connection to the cluster was interrupted." };
    const working = () => {
      this.failures = 0;
      this.report(undefined);
    };
    const settled = setTimeout(working, SETTLED_MS);
    await this.source
      .watch(this.version, ({ type, object }) => {
        if (type === "ERROR") {
          status = object;
          return;
        }
        const rows = type === "BOOKMARK" ? [] : rowsOf(object);
        for (const row of rows) {
          if (type === "DELETED") this.rows.delete(row.key);
          else this.rows.set(row.key, row);
        }
        this.version = object.metadata?.resourceVersion || rows[0]?.object.metadata.resourceVersion || this.version;
        working();
        if (rows.length > 0) this.onChange();
      })
      .finally(() => clearTimeout(settled));
    throw new ApiError(status);
  }
}
