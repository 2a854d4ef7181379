import { LayoutSyntaxError } from '../../codecs/layout/layout.ts';
import type { ServiceModel } from '../model/model.ts';
import type { Diagnostics } from '../sources/diagnostic.ts';
import type { FileSetOptions } from '../sources/file-set.ts';
import { applyLock, type LockedService } from './apply-lock.ts';
import { compareEnums, namedEnums } from './enums.ts';
import {
  type History,
  type Lock,
  lockPathOf,
  lockText,
  readHistories,
  readLock,
  type ServiceSchema,
} from './lock-file.ts';
import { Orders } from './orders.ts';

/** Which lock files to read. */
export interface LockSetOptions extends Pick<FileSetOptions, 'inputs' | 'readFile'> {
  /** The paths of definitions that no longer exist, but whose lock files still do. */
  readonly vanished?: readonly string[];
}

interface LockFile {
  readonly services: Lock;
  readonly histories: ReadonlyMap<string, History>;
}

/**
 * The lock files of one run. A service is looked up by name in all of them, so it keeps its layout
 * when it moves to another definition file.
 */
export class LockSet {
  readonly #lockFiles = new Map<string, LockFile>();
  readonly #diagnostics: Diagnostics;

  constructor({ inputs, vanished = [], readFile }: LockSetOptions, diagnostics: Diagnostics) {
    this.#diagnostics = diagnostics;
    for (const definitionPath of [...inputs, ...vanished]) {
      const path = lockPathOf(definitionPath);
      const lockFileText = readFile(path);
      const isOrphan = vanished.includes(definitionPath);
      if (isOrphan) diagnostics.warnOfFile(path, 'this lock file has no definition', ORPHAN_HINT);
      try {
        if (lockFileText !== undefined)
          this.#lockFiles.set(definitionPath, {
            services: readLock(lockFileText),
            histories: readHistories(lockFileText),
          });
      } catch (error) {
        if (!(error instanceof LayoutSyntaxError)) throw error;
        if (!isOrphan) diagnostics.reportFile(path, `cannot read the lock file: ${error.message}`, RESTORE_HINT);
      }
    }
  }

  apply(service: ServiceModel): LockedService {
    const { name, at } = service;
    const lockFiles = [this.#lockFiles.get(at.file.path), ...this.#lockFiles.values()];
    const lockFile =
      lockFiles.find((one) => one?.services.has(name)) ?? lockFiles.find((one) => one?.histories.has(name));
    const previousSchema = lockFile?.services.get(name);
    const lockedService = applyLock(service, lockFile && new Orders(previousSchema, lockFile.histories.get(name)));
    if (previousSchema !== undefined) this.#warnOfEnums(previousSchema, lockedService);
    return lockedService;
  }

  /**
   * Returns the updated text of a definition's lock file. The orders of removed services are kept
   * in its history, in case those services come back.
   */
  textOf(definition: string, services: readonly LockedService[]): string {
    const lockFile = this.#lockFiles.get(definition);
    const histories = new Map(lockFile?.histories);
    for (const [name, schema] of lockFile?.services ?? [])
      if (!services.some(({ service }) => service.name === name))
        histories.set(name, new Orders(schema, histories.get(name)).all);
    for (const { service, history } of services) histories.set(service.name, history);
    const schemas = services.map(({ schema }) =>
      lockFile?.services.get(schema.name)?.largeLayouts ? { ...schema, largeLayouts: true } : schema,
    );
    return lockText(schemas, histories);
  }

  #warnOfEnums(before: ServiceSchema, { service, schema }: LockedService): void {
    const breakingChanges = compareEnums(before.enums, schema.enums);
    for (const [name, { at }] of namedEnums(service)) {
      const changeTexts = breakingChanges
        .filter(({ type }) => type === name)
        .map(({ place, text }) => `${place} ${text}`);
      if (changeTexts.length === 0) continue;
      const message = `${changeTexts.join(', ')}: programs that were built with the former numbers would misread these values`;
      this.#diagnostics.warn(at.file.path.includes('/node_modules/') ? service.at : at, message, ENUM_HINT);
    }
  }
}

const ORPHAN_HINT = 'move it along with its definition, or delete it after generating';
const RESTORE_HINT = 'restore it from version control: without it, new programs may not understand existing ones';
const ENUM_HINT = 'keep the numbers that are deployed, and give a new member a new number';
