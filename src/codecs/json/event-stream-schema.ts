// Describes server-sent events in OpenAPI, for the generator and for the routes of jobs.

type JsonSchema = Readonly<Record<string, unknown>>;

/**
 * Describes a response of server-sent events. `schema` can only describe the whole body, so a
 * single event is described by `x-itemSchema`, the extension form of OpenAPI 3.2's `itemSchema`.
 */
export function eventStreamOf(item: JsonSchema): JsonSchema {
  const dataSchema = { type: 'string', contentMediaType: 'application/json' };
  const eventSchema = (name: string, contentSchema: JsonSchema): JsonSchema => ({
    type: 'object',
    properties: { event: { const: name }, data: { ...dataSchema, contentSchema } },
    required: name === 'message' ? ['data'] : ['event', 'data'],
  });
  const eventSchemas = [
    eventSchema('message', item),
    eventSchema('end', { type: 'object' }),
    eventSchema('error', { $ref: '#/components/schemas/RpcError' }),
  ];
  return {
    description: 'Server-sent events: one for each item, with JSON as its data. The last event is `end` or `error`.',
    content: { 'text/event-stream': { schema: { type: 'string' }, 'x-itemSchema': { oneOf: eventSchemas } } },
  };
}

/** The parts of an OpenAPI response that {@link itemSchemaOf} reads. */
export interface ResponseObject {
  readonly content?: Readonly<Record<string, { readonly schema?: JsonSchema; readonly 'x-itemSchema'?: EventSchemas }>>;
}

type EventSchemas = { readonly oneOf: readonly { readonly properties: { data: { contentSchema: JsonSchema } } }[] };

/** Returns the schema of a JSON response, or of one item of a response of events. */
export function itemSchemaOf({ content = {} }: ResponseObject): JsonSchema | undefined {
  const itemEvent = content['text/event-stream']?.['x-itemSchema']?.oneOf[0];
  return itemEvent?.properties.data.contentSchema ?? content['application/json']?.schema;
}
