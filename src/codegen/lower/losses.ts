/**
 * Losses: things that a type declares and that generated code would silently ignore, such as a
 * validation constraint that TypeScript drops from a computed type. Lowering attaches a loss to its
 * field, and the loss becomes an error only if a message contains that field. So `Pick` and `Omit`
 * can leave the field out, however many types lie in between.
 */

import {
  type Field,
  fieldsIn,
  type Loss,
  rootTypesOf,
  type ServiceModel,
  scalar,
  shapesIn,
  type TypeModel,
  typesIn,
} from '../model/model.ts';
import type { Diagnostics } from '../sources/diagnostic.ts';

/**
 * Reports the losses in the messages of a service. A lost constraint counts only in a request,
 * because constraints protect a handler from its callers, and a response is the handler's own data.
 */
export function reportLosses(service: ServiceModel, diagnostics: Diagnostics): void {
  const requestTypes = service.methods.flatMap(({ request }) =>
    request.kind === 'stream' ? [request.item] : request.parameters.map(({ type }) => type),
  );
  const losses = [
    ...lossesIn(requestTypes),
    ...lossesIn(rootTypesOf(service)).filter(({ kind }) => kind !== 'constraint'),
  ];
  for (const { at, message, hint } of losses) diagnostics.report(at, message, hint);
}

/**
 * Returns a placeholder for a property that an object type does not declare, but that has a loss.
 * No code is generated for it: it is left out, declared again, or reported.
 */
export function placeholderField(name: string, loss: Omit<Loss, 'kind'>): Field {
  return {
    name,
    type: scalar('json'),
    optional: true,
    allowsUndefined: false,
    at: loss.at,
    loss: { ...loss, kind: 'undeclared' },
  };
}

/** Whether a field comes from {@link placeholderField}. */
export function isPlaceholder(field: Field | undefined): boolean {
  return field?.loss?.kind === 'undeclared';
}

/**
 * Sets a field by its name. A declared field and a placeholder of the same name leave the declared
 * one, in the position that it would have without the placeholder.
 */
export function setField(fields: Map<string, Field>, field: Field): void {
  if (isPlaceholder(field) && fields.has(field.name)) return;
  if (isPlaceholder(fields.get(field.name))) fields.delete(field.name);
  fields.set(field.name, field);
}

function lossesIn(types: readonly TypeModel[]): readonly Loss[] {
  const shapes = new Set(types.flatMap(shapesIn));
  for (const shape of shapes) {
    for (const innerShape of typesIn(shape).flatMap(shapesIn)) shapes.add(innerShape);
  }
  return [...shapes].flatMap(fieldsIn).flatMap(({ loss }) => loss ?? []);
}
