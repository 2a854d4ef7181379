import { invalidArgument } from '../errors/expect.ts';

/** The parts of an OpenAPI document that are read here. */
interface Document {
  readonly paths: Readonly<Record<string, PathItem>>;
  readonly components: { readonly schemas: Readonly<Record<string, unknown>> };
}

type PathItem = Readonly<Partial<Record<'get' | 'post', { readonly operationId?: string }>>>;

/**
 * Returns the part of a document of `rpcnet-gen --openapi` that describes some methods, with their paths. Types that only others use are left out.
 * @param methods the names of methods by their paths
 */
export function selectFromDocument(document: object, methods: Iterable<readonly [path: string, method: string]>): object {
  const { paths, components } = document as Document;
  const byMethod = new Map(Object.values(paths).map((item) => [item.post?.operationId, item]));
  const selected: Record<string, PathItem> = {};
  const counts = new Map<string, number>();
  for (const [path, method] of methods) {
    const item = byMethod.get(method);
    const count = (counts.get(method) ?? 0) + 1;
    counts.set(method, count);
    if (item !== undefined) selected[path] = numbered(item, count);
  }
  const schemas: Record<string, unknown> = {};
  const add = (part: unknown): void => {
    for (const [, name = ''] of JSON.stringify(part).matchAll(/"#\/components\/schemas\/([^"]+)"/gu)) {
      if (Object.hasOwn(schemas, name)) continue;
      schemas[name] = components.schemas[name];
      add(schemas[name]);
    }
  };
  add(selected);
  return { ...document, paths: selected, components: { schemas } };
}

/** Each `operationId` must be unique, so a method gets a number from its second path on. */
function numbered(item: PathItem, count: number): PathItem {
  if (count === 1) return item;
  const operations = (['get', 'post'] as const).flatMap((verb) => {
    const operation = item[verb];
    return operation === undefined ? [] : [[verb, { ...operation, operationId: `${operation.operationId}.${count}` }]];
  });
  return { ...item, ...Object.fromEntries(operations) };
}

/** @throws RpcError `INVALID_ARGUMENT` for anything but such a document */
export function expectDocument(document: unknown): asserts document is object {
  const { openapi, paths } = (document ?? {}) as Partial<Record<string, unknown>>;
  if (typeof openapi !== 'string' || typeof paths !== 'object')
    throw invalidArgument('document', 'what `rpcnet-gen --openapi` wrote, parsed', document);
}
