import { existsSync, type FSWatcher, statSync, watch } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expectNames } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { inputFolders, isFolder } from './find-inputs.ts';
import { GENERATE_OPTIONS, type GenerateOptions, type GenerateResult, generate } from './generate.ts';

/** Options of {@link watchDefinitions}. */
export interface WatchOptions {
  /** What to generate. A function is called before every run, so that the options can change. */
  readonly options: GenerateOptions | (() => Promise<GenerateOptions>);
  /**
   * Other files to watch, such as one that `options` reads. Relative to the working directory of
   * the process.
   */
  readonly alsoWatch?: readonly string[];
  /** Ends the watch. */
  readonly signal: AbortSignal;
  /**
   * Called after the first run, and after every run that wrote or removed something or found other
   * errors than the one before.
   */
  onResult(result: GenerateResult): void;
  /**
   * Called when a run is not possible, for instance without any input, and when a folder cannot be
   * watched. The watch continues.
   */
  onError(error: RpcError): void;
}

/**
 * Generates now, and again whenever definitions or the files they import are changed, added or
 * removed. Resolves when the signal is aborted. Errors in definitions and missing files do not end
 * it.
 *
 * @throws RpcError `INVALID_ARGUMENT` for an unknown option, `RESOURCE_EXHAUSTED` when no folder
 * can be watched
 */
export async function watchDefinitions(
  options: AllowUndefined<Omit<WatchOptions, 'options'>> & {
    readonly options: AllowUndefined<GenerateOptions> | (() => Promise<AllowUndefined<GenerateOptions>>);
  },
): Promise<void> {
  expectNames('', options, WATCH_OPTIONS);
  if (typeof options.options === 'object') expectNames('options', options.options, GENERATE_OPTIONS);
  const watch = new DefinitionWatch(options as WatchOptions);
  try {
    while (!options.signal.aborted) {
      await watch.run();
      await watch.change();
    }
  } finally {
    watch.close();
  }
}

const WATCH_OPTIONS: Readonly<Record<keyof WatchOptions, true>> = {
  options: true,
  alsoWatch: true,
  signal: true,
  onResult: true,
  onError: true,
};

/** A run and the wait for the next; a change during a run starts the next one at once. */
class DefinitionWatch {
  readonly #options: WatchOptions;
  readonly #watchers: FolderWatchers;
  #changes = 0;
  #seenChanges = 0;
  #wake: () => void = () => undefined;
  #inputFolders: readonly string[] = [];
  #sources: ReadonlySet<string> = new Set();
  #lastOutcome = '';

  constructor(options: WatchOptions) {
    this.#options = options;
    this.#watchers = new FolderWatchers({
      onChange: (path) => {
        if (path === undefined || this.#concerns(path)) this.#changed();
      },
      onError: (error) => options.onError(error),
    });
    options.signal.addEventListener('abort', this.#onAbort);
  }

  close(): void {
    this.#options.signal.removeEventListener('abort', this.#onAbort);
    this.#watchers.close();
  }

  async run(): Promise<void> {
    this.#seenChanges = this.#changes;
    const { options } = this.#options;
    try {
      // Folders are watched before their files are read, so that no change is missed.
      this.#watch(this.#inputFolders);
      const settings = typeof options === 'function' ? await options() : options;
      const cwd = resolve(settings.cwd ?? process.cwd());
      this.#inputFolders = inputFolders([settings.input].flat(), cwd);
      this.#watch(this.#inputFolders);
      const result = await generate({ ...settings, cwd, check: false });
      // A run with errors may not have reached all imports, and one that is missing may come back.
      const kept = result.diagnostics.length > 0 ? this.#sources : [];
      this.#sources = new Set([...kept, ...result.sources.map((path) => resolve(cwd, path))]);
      if (this.#watch(this.#inputFolders)) this.#changed();
      this.#report(result);
    } catch (error) {
      this.#reportError(RpcError.from(error));
    }
  }

  /**
   * Waits until files have changed and no more changes follow, or until the watch is aborted.
   *
   * @throws RpcError `RESOURCE_EXHAUSTED` when no folder can be watched
   */
  async change(): Promise<void> {
    const { signal } = this.#options;
    if (this.#watchers.isEmpty) throw new RpcError('RESOURCE_EXHAUSTED', 'no folder can be watched');
    while (this.#changes === this.#seenChanges && !signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    for (let waitedMs = 0; waitedMs < MAX_WAIT_MS && !signal.aborted; waitedMs += QUIET_MS) {
      const before = this.#changes;
      await delay(QUIET_MS);
      if (this.#changes === before) return;
    }
  }

  /**
   * Watches the folders of inputs, of the files read last, and of `alsoWatch`. Returns whether one
   * of them is new.
   */
  #watch(inputFolders: readonly string[]): boolean {
    const { alsoWatch = [] } = this.#options;
    return this.#watchers.update(
      new Set([...inputFolders, ...[...this.#sources, ...alsoWatch].map((path) => folderAbove(resolve(path)))]),
    );
  }

  /**
   * Definitions and the files they import are TypeScript. Other changes matter only if they are
   * folders.
   */
  #concerns(path: string): boolean {
    const { alsoWatch = [] } = this.#options;
    if (
      path.endsWith('.ts') ||
      this.#sources.has(path) ||
      this.#watchers.has(path) ||
      alsoWatch.some((other) => resolve(other) === path)
    )
      return true;
    return isFolder(path);
  }

  #changed(): void {
    this.#changes++;
    this.#wake();
  }

  readonly #onAbort = (): void => this.#wake();

  #report(result: GenerateResult): void {
    const { written, removed, diagnostics, warnings, orphaned } = result;
    const outcome = JSON.stringify([diagnostics, warnings, orphaned]);
    if (outcome === this.#lastOutcome && written.length === 0 && removed.length === 0) return;
    this.#lastOutcome = outcome;
    this.#options.onResult(result);
  }

  /** Reports the same failure only once in a row. */
  #reportError(error: RpcError): void {
    if (error.message === this.#lastOutcome) return;
    this.#lastOutcome = error.message;
    this.#options.onError(error);
  }
}

/** The folder of a file. While that is missing, the nearest one that exists sees it come back. */
function folderAbove(path: string): string {
  const folder = dirname(path);
  return folder === path || isFolder(folder) ? folder : folderAbove(folder);
}

/**
 * A save is over after this time without changes: editors and formatters can write a file more than
 * once.
 */
const QUIET_MS = 20;

/** A run starts after this time, even if changes continue. */
const MAX_WAIT_MS = 100;

interface FolderListener {
  /**
   * Something in a folder was changed, added or removed. `path` is absent when the system does not
   * tell which.
   */
  onChange(path: string | undefined): void;
  /** A folder cannot be watched. */
  onError(error: RpcError): void;
}

/**
 * Watches a set of folders, without their subfolders, which works the same on all systems. It does
 * not watch files, because many editors save by replacing the old file with a new one.
 */
class FolderWatchers {
  readonly #listener: FolderListener;
  readonly #watchers = new Map<string, { readonly watcher: FSWatcher; readonly inode: number }>();

  constructor(listener: FolderListener) {
    this.#listener = listener;
  }

  get isEmpty(): boolean {
    return this.#watchers.size === 0;
  }

  has(folder: string): boolean {
    return this.#watchers.has(folder);
  }

  /** Watches these folders and no others. Returns whether one of them is new. */
  update(folders: ReadonlySet<string>): boolean {
    for (const folder of this.#watchers.keys()) {
      if (!folders.has(folder)) this.#unwatch(folder);
    }
    let added = false;
    for (const folder of folders) added = this.#watch(folder) || added;
    return added;
  }

  close(): void {
    for (const folder of this.#watchers.keys()) this.#unwatch(folder);
  }

  #watch(folder: string): boolean {
    const inode = existsSync(folder) ? statSync(folder, { throwIfNoEntry: false })?.ino : undefined;
    // The watcher of a folder that was deleted does not see a new one with the same name.
    if (this.#watchers.get(folder)?.inode === inode) return false;
    this.#unwatch(folder);
    if (inode === undefined) return false;
    try {
      const watcher = watch(folder, (kind, name) => this.#onEvent(folder, kind, name));
      // On some systems this happens when a folder is deleted.
      watcher.on('error', () => {
        this.#unwatch(folder);
        this.#listener.onChange(undefined);
      });
      this.#watchers.set(folder, { watcher, inode });
      return true;
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause);
      const message = `cannot watch '${folder}': ${why}; watch fewer folders, or raise the system's limit`;
      this.#listener.onError(new RpcError('RESOURCE_EXHAUSTED', message, { cause }));
      return false;
    }
  }

  #onEvent(folder: string, kind: string, name: string | null): void {
    // This event means that the folder itself is gone. A new one may even get its inode.
    const isGone = kind === 'rename' && name === basename(folder);
    if (isGone) this.#unwatch(folder);
    this.#listener.onChange(isGone || name === null ? undefined : join(folder, name));
  }

  #unwatch(folder: string): void {
    this.#watchers.get(folder)?.watcher.close();
    this.#watchers.delete(folder);
  }
}
