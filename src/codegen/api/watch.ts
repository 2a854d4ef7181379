import { existsSync, type FSWatcher, statSync, watch } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expectNames } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { inputFolders, isFolder, nearestFolder } from './find-inputs.ts';
import { GENERATE_OPTIONS, type GenerateOptions, type GenerateResult, generate } from './generate.ts';

/** Options of {@link watchDefinitions}. */
export interface WatchOptions {
  /** The options of `generate`, or a function that returns them and is called before every run. */
  readonly options: GenerateOptions | (() => Promise<GenerateOptions>);
  /**
   * Other files to watch, such as one that `options` reads. Relative to the working directory of
   * the process.
   */
  readonly alsoWatch?: readonly string[];
  /** Aborting this signal stops watching. */
  readonly signal: AbortSignal;
  /**
   * Called after the first run. Called again after every run that wrote or removed a file, or whose
   * errors, warnings or orphaned files differ from those of the previous run.
   */
  onResult(result: GenerateResult): void;
  /**
   * Called when a run fails, for example because there is no input, and when a folder cannot be
   * watched. Watching continues.
   */
  onError(error: RpcError): void;
}

/**
 * Generates code now, and again whenever a definition or a file that it imports is changed, added
 * or removed. The promise resolves when the signal is aborted. Errors in definitions and missing
 * files do not stop the watching.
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
      await watch.waitForChange();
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

/**
 * The state of watch mode, which alternates between running the generator and waiting for a change.
 * A change during a run is remembered, and triggers the next run.
 */
class DefinitionWatch {
  readonly #options: WatchOptions;
  readonly #watchers: FolderWatchers;
  #changeCount = 0;
  #changeCountAtRunStart = 0;
  #resolveWait: () => void = () => undefined;
  #inputFolders: readonly string[] = [];
  #sourcePaths: ReadonlySet<string> = new Set();
  #lastOutcome = '';

  constructor(options: WatchOptions) {
    this.#options = options;
    this.#watchers = new FolderWatchers({
      onChange: (path) => {
        if (path === undefined || this.#isRelevant(path)) this.#recordChange();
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
    this.#changeCountAtRunStart = this.#changeCount;
    const { options } = this.#options;
    try {
      // Folders are watched before their files are read, so that no change is missed.
      this.#watchFolders(this.#inputFolders);
      const settings = typeof options === 'function' ? await options() : options;
      const cwd = resolve(settings.cwd ?? process.cwd());
      this.#inputFolders = inputFolders([settings.input].flat(), cwd);
      this.#watchFolders(this.#inputFolders);
      const result = await generate({ ...settings, cwd, check: false });
      // A run with errors may have stopped before it read all imports, and a missing import may
      // reappear. So the sources of earlier runs stay watched.
      const keptSourcePaths = result.diagnostics.length > 0 ? this.#sourcePaths : [];
      this.#sourcePaths = new Set([...keptSourcePaths, ...result.sources.map((path) => resolve(cwd, path))]);
      if (this.#watchFolders(this.#inputFolders)) this.#recordChange();
      this.#reportResult(result);
    } catch (error) {
      this.#reportError(RpcError.from(error));
    }
  }

  /**
   * Waits until files have changed and the changes have settled (debouncing), or until the signal
   * is aborted.
   *
   * @throws RpcError `RESOURCE_EXHAUSTED` when no folder can be watched
   */
  async waitForChange(): Promise<void> {
    const { signal } = this.#options;
    if (this.#watchers.isEmpty) throw new RpcError('RESOURCE_EXHAUSTED', 'no folder can be watched');
    while (this.#changeCount === this.#changeCountAtRunStart && !signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#resolveWait = resolve;
      });
    }
    for (let waitedMs = 0; waitedMs < MAX_WAIT_MS && !signal.aborted; waitedMs += DEBOUNCE_MS) {
      const previousChangeCount = this.#changeCount;
      await delay(DEBOUNCE_MS);
      if (this.#changeCount === previousChangeCount) return;
    }
  }

  /**
   * Watches the input folders, and the folders that contain the last run's sources and the
   * `alsoWatch` files. Returns whether any of them was not watched before.
   */
  #watchFolders(inputFolders: readonly string[]): boolean {
    const { alsoWatch = [] } = this.#options;
    // If a file's folder is missing, the watcher of an ancestor notices when it is created again.
    return this.#watchers.update(
      new Set([
        ...inputFolders,
        ...[...this.#sourcePaths, ...alsoWatch].map((path) => nearestFolder(dirname(resolve(path)))),
      ]),
    );
  }

  /**
   * Whether a change at this path should trigger a run: it is a TypeScript file, a known source, an
   * `alsoWatch` file or a folder.
   */
  #isRelevant(path: string): boolean {
    const { alsoWatch = [] } = this.#options;
    if (
      path.endsWith('.ts') ||
      this.#sourcePaths.has(path) ||
      this.#watchers.has(path) ||
      alsoWatch.some((other) => resolve(other) === path)
    )
      return true;
    return isFolder(path);
  }

  #recordChange(): void {
    this.#changeCount++;
    this.#resolveWait();
  }

  readonly #onAbort = (): void => this.#resolveWait();

  #reportResult(result: GenerateResult): void {
    const { written, removed, diagnostics, warnings, orphaned } = result;
    const outcome = JSON.stringify([diagnostics, warnings, orphaned]);
    if (outcome === this.#lastOutcome && written.length === 0 && removed.length === 0) return;
    this.#lastOutcome = outcome;
    this.#options.onResult(result);
  }

  /** Reports an error, unless the previous run failed with the same message. */
  #reportError(error: RpcError): void {
    if (error.message === this.#lastOutcome) return;
    this.#lastOutcome = error.message;
    this.#options.onError(error);
  }
}

/**
 * The debounce interval: a run starts once no file has changed for this long. Editors and
 * formatters can write a file several times for one save.
 */
const DEBOUNCE_MS = 20;

/** The longest time that a run is delayed while files keep changing. */
const MAX_WAIT_MS = 100;

interface FolderListener {
  /**
   * Called when an entry of a watched folder is changed, added or removed. `path` is `undefined` if
   * it is not known which entry changed.
   */
  onChange(path: string | undefined): void;
  onError(error: RpcError): void;
}

/**
 * Watches a set of folders. The watchers are not recursive, so that they behave the same on all
 * operating systems. Single files are not watched, because many editors save by replacing the old
 * file with a new one.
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

  /** Replaces the set of watched folders. Returns whether any of them was not watched before. */
  update(folders: ReadonlySet<string>): boolean {
    for (const folder of this.#watchers.keys()) {
      if (!folders.has(folder)) this.#unwatch(folder);
    }
    let hasAddedWatcher = false;
    for (const folder of folders) hasAddedWatcher = this.#watch(folder) || hasAddedWatcher;
    return hasAddedWatcher;
  }

  close(): void {
    for (const folder of this.#watchers.keys()) this.#unwatch(folder);
  }

  #watch(folder: string): boolean {
    const inode = existsSync(folder) ? statSync(folder, { throwIfNoEntry: false })?.ino : undefined;
    // Compare inodes, because the watcher of a deleted folder does not see a new folder of the same
    // name.
    if (this.#watchers.get(folder)?.inode === inode) return false;
    this.#unwatch(folder);
    if (inode === undefined) return false;
    try {
      const watcher = watch(folder, (kind, name) => this.#onEvent(folder, kind, name));
      // Some operating systems report an error when the watched folder is deleted.
      watcher.on('error', () => {
        this.#unwatch(folder);
        this.#listener.onChange(undefined);
      });
      this.#watchers.set(folder, { watcher, inode });
      return true;
    } catch (cause) {
      const causeMessage = cause instanceof Error ? cause.message : String(cause);
      const message = `cannot watch '${folder}': ${causeMessage}; watch fewer folders, or raise the system's limit`;
      this.#listener.onError(new RpcError('RESOURCE_EXHAUSTED', message, { cause }));
      return false;
    }
  }

  #onEvent(folder: string, kind: string, name: string | null): void {
    // A rename event with the folder's own name means that the folder was deleted. Drop its watcher
    // now, because a new folder could reuse the inode and would then seem to be watched already.
    const isFolderGone = kind === 'rename' && name === basename(folder);
    if (isFolderGone) this.#unwatch(folder);
    this.#listener.onChange(isFolderGone || name === null ? undefined : join(folder, name));
  }

  #unwatch(folder: string): void {
    this.#watchers.get(folder)?.watcher.close();
    this.#watchers.delete(folder);
  }
}
