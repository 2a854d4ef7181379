import { invalidArgument } from '../../base/errors/expect.ts';

/** The parts of an OpenAPI document that are read here. */
interface Document {
  readonly paths: Readonly<Record<string, PathItem>>;
  readonly components: { readonly schemas: Readonly<Record<string, unknown>> };
}

type PathItem = Readonly<Partial<Record<'get' | 'post', Operation>>>;

interface Operation {
  readonly operationId?: string;
  readonly responses?: Readonly<Record<string, object>>;
}

/** What a document says about a route. */
export interface DescribedRoute {
  /** The name of its method, if it is one. */
  readonly method: string | undefined;
  /** Set for an upload. */
  readonly maxFileBytes?: number | undefined;
  /** The media type of a download. */
  readonly downloadType?: string | undefined;
}

/**
 * Returns the part of a document of `rpcnet-gen --openapi` that describes some methods, with their
 * paths. Types that only others use are left out.
 */
export function selectFromDocument(
  document: object,
  routes: Iterable<readonly [path: string, route: DescribedRoute]>,
): object {
  const { paths, components } = document as Document;
  const byMethod = new Map(Object.values(paths).map((item) => [item.post?.operationId, item]));
  const selected: Record<string, PathItem> = {};
  const counts = new Map<string, number>();
  for (const [path, route] of routes) {
    const { method } = route;
    if (method === undefined) continue;
    const item = byMethod.get(method);
    const count = (counts.get(method) ?? 0) + 1;
    counts.set(method, count);
    if (item !== undefined) selected[path] = forRoute(item, route, count);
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
function forRoute(item: PathItem, { maxFileBytes, downloadType }: DescribedRoute, count: number): PathItem {
  const operations = (['get', 'post'] as const).flatMap((verb) => {
    const operation = item[verb];
    if (operation === undefined) return [];
    const responses = {
      ...operation.responses,
      ...(downloadType && { 200: downloadOf(downloadType) }),
      ...(maxFileBytes && {
        413: { ...operation.responses?.default, description: `The file has more than ${maxFileBytes} bytes` },
      }),
    };
    return [
      [verb, { ...operation, responses, ...(count > 1 && { operationId: `${operation.operationId}.${count}` }) }],
    ];
  });
  return { ...item, ...Object.fromEntries(operations) };
}

function downloadOf(mediaType: string): object {
  return {
    description: 'The file. After an error, the connection is cut before the end of the body.',
    headers: {
      'Content-Disposition': { description: '`attachment`, with the name of the file', schema: { type: 'string' } },
    },
    content: { [mediaType]: { schema: { type: 'string', format: 'binary' } } },
  };
}

/** @throws RpcError `INVALID_ARGUMENT` for anything but such a document */
export function expectDocument(document: unknown): asserts document is object {
  const { openapi, paths } = (document ?? {}) as Partial<Record<string, unknown>>;
  if (typeof openapi !== 'string' || typeof paths !== 'object')
    throw invalidArgument('document', 'what `rpcnet-gen --openapi` wrote, parsed', document);
}
