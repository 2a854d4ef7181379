import { assertNever } from '../../base/util/assert-never.ts';
import { compareLayouts, type LayoutDifference, verdictOf } from '../../rpc/wire/type-layout/compare-layouts.ts';
import { compareEnums } from './enums.ts';
import { methodSchema, type ServiceSchema } from './lock-file.ts';
import { fallsBackToSmallerMember } from './union-fallback.ts';

/** One change of a service since an earlier version. */
export interface ServiceChange {
  readonly verdict: 'compatible' | 'breaking';
  /** The name of the service as in the definition, for example `ComputeService`. */
  readonly service: string;
  /**
   * The methods whose messages are affected. It is empty if the change concerns the whole service,
   * or the names of an enum's members.
   */
  readonly methods: readonly string[];
  /**
   * What changed: a type and field such as `Item.price`, or a path in a method's messages such as
   * `request.count`. It is empty if the change concerns a whole method or service.
   */
  readonly place: string;
  /** The name of the type that changed, if that type has a name. */
  readonly type: string | undefined;
  /**
   * A description of the change that reads as a sentence when it follows `place`, such as
   * `is a new optional field`.
   */
  readonly text: string;
}

/** Compares two versions of a set of services, and returns all changes, breaking ones first. */
export function compareServices(
  before: ReadonlyMap<string, ServiceSchema>,
  after: readonly ServiceSchema[],
): readonly ServiceChange[] {
  const serviceNames = new Set(after.map((service) => service.name));
  const changes = after.flatMap((service) => {
    const oldService = before.get(service.name);
    return oldService === undefined
      ? [wholeServiceChange('compatible', service.name, 'is a new service')]
      : changesOf(oldService, service);
  });
  for (const name of before.keys())
    if (!serviceNames.has(name)) changes.push(wholeServiceChange('breaking', name, 'was removed'));
  return [
    ...changes.filter(({ verdict }) => verdict === 'breaking'),
    ...changes.filter(({ verdict }) => verdict === 'compatible'),
  ];
}

/**
 * Formats a change as one line, for example `breaking: ShopService.find, order: Item.price changed
 * from string to number`.
 */
export function changeText({ verdict, service, methods, place, text }: ServiceChange): string {
  const locationText = methods.length === 0 ? service : `${service}.${methods.join(', ')}`;
  return `${verdict}: ${locationText}${place === '' ? '' : `: ${place}`} ${text}`;
}

function changesOf(before: ServiceSchema, after: ServiceSchema): ServiceChange[] {
  const changes: ServiceChange[] = [];
  const sharedChanges = new SharedChanges(after.name);
  for (const [name, method] of after.methods) {
    const oldMethod = before.methods.get(name);
    if (oldMethod === undefined)
      changes.push(wholeMethodChange('compatible', `${after.name}.${name}`, 'is a new method'));
    else
      sharedChanges.add(
        name,
        compareLayouts(methodSchema(before, oldMethod), methodSchema(after, method), fallsBackToSmallerMember),
      );
  }
  for (const name of before.methods.keys()) {
    if (!after.methods.has(name)) changes.push(wholeMethodChange('breaking', `${after.name}.${name}`, 'was removed'));
  }
  const enumChanges = compareEnums(before.enums, after.enums).map((change) => ({
    ...change,
    service: after.name,
    methods: [],
  }));
  return [...changes, ...enumChanges, ...sharedChanges.changes()];
}

/**
 * Groups the differences of all methods, so that a change to a type is reported once, with the list
 * of methods that use the type.
 */
class SharedChanges {
  readonly #serviceName: string;
  readonly #differencesByKey = new Map<string, { readonly difference: LayoutDifference; readonly methods: string[] }>();

  constructor(service: string) {
    this.#serviceName = service;
  }

  add(method: string, differences: readonly LayoutDifference[]): void {
    for (const difference of differences) {
      const { change, type, within, first, second } = difference;
      // A difference outside of a named type belongs to this method alone, unless it is in the
      // error type, which all methods share.
      const owner = type ?? (within === 'error' ? '' : method);
      const key = [change, owner, within, first, second].join('\n');
      const existingEntry = this.#differencesByKey.get(key);
      if (existingEntry === undefined) this.#differencesByKey.set(key, { difference, methods: [method] });
      else if (!existingEntry.methods.includes(method)) existingEntry.methods.push(method);
    }
  }

  changes(): ServiceChange[] {
    const entries = [...this.#differencesByKey.values()];
    return entries.map(({ difference, methods }) => {
      const siblings = entries.filter((other) => other.methods.some((method) => methods.includes(method)));
      const loss = describeLoss(
        difference,
        siblings.map((other) => other.difference),
      );
      return {
        // A partly compatible change counts as breaking, because old programs may still send a value
        // that has been removed.
        verdict: loss === undefined && verdictOf(difference) === 'compatible' ? 'compatible' : 'breaking',
        service: this.#serviceName,
        methods,
        place: placeOf(difference),
        type: difference.type,
        text: loss ?? describeChange(difference),
      };
    });
  }
}

/** Describes the removal of an optional field, if it loses the field's values or its position. */
function describeLoss(removal: LayoutDifference, all: readonly LayoutDifference[]): string | undefined {
  if (removal.change !== 'optionalRemoved') return undefined;
  const ownerOf = (difference: LayoutDifference): string => placeOf(difference).slice(0, -difference.subject.length);
  const successor = all.find(
    (other) =>
      other.change === 'optionalAdded' && other.fieldType === removal.fieldType && ownerOf(other) === ownerOf(removal),
  );
  if (successor)
    return `seems to be renamed to ${successor.subject}, which loses its values: keep both fields for one release, or accept this change`;
  return removal.second === ''
    ? 'has lost its reserved place: restore the deployed lock file, and generate again'
    : undefined;
}

function placeOf({ type, within, path }: LayoutDifference): string {
  if (type === undefined) return path;
  return within === '' || within.startsWith('(') || within.startsWith('[') ? `${type}${within}` : `${type}.${within}`;
}

function wholeServiceChange(verdict: ServiceChange['verdict'], service: string, text: string): ServiceChange {
  return { verdict, service, methods: [], place: '', type: undefined, text };
}

function wholeMethodChange(verdict: ServiceChange['verdict'], method: string, text: string): ServiceChange {
  const lastDotIndex = method.lastIndexOf('.');
  return {
    verdict,
    service: method.slice(0, lastDotIndex),
    methods: [method.slice(lastDotIndex + 1)],
    place: '',
    type: undefined,
    text,
  };
}

/**
 * Describes a difference between two versions, as the rest of a sentence whose subject is the
 * changed field or type.
 */
function describeChange({ change, subject, first, second }: LayoutDifference): string {
  switch (change) {
    case 'optionalAdded':
      return 'is a new optional field';
    case 'optionalRemoved':
      return 'was removed; its place stays reserved';
    case 'optionalRestored':
      return 'is back in its reserved place';
    case 'optionalMoved':
      return `moved: ${second} is in its place`;
    case 'requiredAdded':
      return 'is a new required field: make it optional';
    case 'requiredRemoved':
      return 'was removed, but was required';
    case 'requiredMoved':
      return `moved: ${second} is in its place`;
    case 'renamed':
      return `was renamed to ${second}`;
    case 'becameOptional':
      return 'changed from required to optional';
    case 'becameRequired':
      return 'changed from optional to required';
    case 'literalAdded':
      return `has the new literal ${second}, which old programs reject`;
    case 'literalRemoved':
      return `no longer has the literal ${first}`;
    case 'literalMoved':
      return `has the literal ${second} where ${first} was`;
    case 'variantAdded':
      return `has the new member ${second}, which old programs reject`;
    case 'variantRemoved':
      return `no longer has the member ${first}`;
    case 'variantMoved':
      return `has the member ${second} where ${first} was`;
    case 'discriminantChanged':
      return `changed its discriminant from ${first} to ${second}`;
    case 'widened':
      return `changed from ${first} to ${second}; old programs reject numbers that ${first} cannot hold`;
    case 'valuesAdded':
      return 'has new values, which old programs reject, or read without their new properties';
    case 'valuesRemoved':
      return 'rejects values that old programs can send, or drops their required properties';
    case 'propertiesLost':
      return 'has a member with other required properties, so its values can arrive as a smaller member: use a new field or method';
    case 'narrowed':
    case 'typeChanged':
    case 'kindChanged':
    case 'answerRemoved':
    case 'answerAdded':
      return `changed from ${first} to ${second}`;
    case 'errorAdded':
      return 'is a new error type';
    case 'errorRemoved':
      return 'was removed';
    case 'tooLarge':
      return `cannot be compared: ${subject} is too large`;
    default:
      return assertNever(change, 'change');
  }
}
