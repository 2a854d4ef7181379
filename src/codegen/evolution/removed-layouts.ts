import type { LayoutField, LayoutType } from '../../layout/layout.ts';
import { lockText, readLock, type ServiceMethod, type ServiceSchema } from './lock-file.ts';

/**
 * Remembers the services, methods and types that runs have removed from lock files. During a watch, they may only have been cut, to be
 * pasted after a save.
 */
export class RemovedLayouts {
  /** By the path of a lock file: its text after the last run, and that text with what was removed. */
  readonly #locks = new Map<string, { readonly written: string; readonly whole: string }>();

  /** Adds what was removed to the text of a lock file, unless something else has changed the file, such as a checkout. */
  restore(path: string, text: string | undefined): string | undefined {
    const known = this.#locks.get(path);
    return known !== undefined && known.written === text ? known.whole : text;
  }

  /** Notes that a run has read the lock file `before` and left `written`. */
  note(path: string, before: string | undefined, written: string): void {
    const services = new Map(before === undefined ? [] : readLock(this.restore(path, before) ?? before));
    for (const [name, service] of readLock(written)) services.set(name, withRemoved(service, services.get(name) ?? service));
    this.#locks.set(path, { written, whole: lockText([...services.values()]) });
  }
}

/** The name under which a removed type is remembered. Under its own, it would be mistaken for another type that is renamed to it. */
export function removedName(name: string): string {
  return name.startsWith('-') ? name : `-${name}`;
}

function withRemoved(service: ServiceSchema, before: ServiceSchema): ServiceSchema {
  const nameOf = (name: string): string => (service.types.has(name) ? name : removedName(name));
  const methods = new Map<string, ServiceMethod>();
  for (const [name, { kind, request, response }] of before.methods)
    methods.set(name, { kind, request: renamed(request, nameOf), response: response && renamed(response, nameOf) });
  // Those removed earlier come first, so that a type which is removed a second time replaces what was remembered of it.
  const types = [...before.types].sort(([a], [b]) => Number(b.startsWith('-')) - Number(a.startsWith('-')));
  return {
    name: service.name,
    error: service.error ?? (before.error && renamed(before.error, nameOf)),
    methods: new Map([...methods, ...service.methods]),
    types: new Map([...types.map(([name, type]) => [nameOf(name), renamed(type, nameOf)] as const), ...service.types]),
  };
}

/** A type with other names in its references. */
function renamed(type: LayoutType, nameOf: (name: string) => string): LayoutType {
  const inFields = (fields: readonly LayoutField[]): LayoutField[] =>
    fields.map((field) => ({ ...field, type: renamed(field.type, nameOf) }));
  if (type.kind === 'reference') return { ...type, name: nameOf(type.name) };
  if (type.kind === 'composite') return { ...type, parts: type.parts.map((part) => renamed(part, nameOf)) };
  if (type.kind === 'struct') return { ...type, fields: inFields(type.fields) };
  return type.kind === 'union' ? { ...type, variants: type.variants.map(({ tag, fields }) => ({ tag, fields: inFields(fields) })) } : type;
}
