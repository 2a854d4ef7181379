import type { Node } from 'oxc-parser';
import { type DefinitionFile, rangeOf } from '../sources/definition-files.ts';
import type { SourceRange } from '../sources/diagnostic.ts';
import { isProperty, nodesAround, propertyNameOf } from './find-declaration.ts';
import type { Site } from './type-place.ts';

/**
 * Returns the type expressions to ask the compiler about after the generator has refused `start`.
 * The refused expression comes first. It is followed, from the inside out, by the enclosing
 * expressions that derive one type from another.
 */
export function candidatesFrom(start: Site): readonly Site[] {
  const sites = siteChainFrom(start).filter(
    (site) => isWrittenInSource(site) && syntaxOf(site).type !== 'TSParenthesizedType',
  );
  return sites.filter((site, index) => (index === 0 || isDerived(site)) && !isOperand(site, sites[index + 1]));
}

/**
 * Returns where to report a problem with a site: at the nearest enclosing site in a handwritten
 * file.
 */
export function userRangeOf(start: Site): SourceRange {
  const { node, place } = siteChainFrom(start).find((site) => isHandwritten(site.place.scope.file)) ?? start;
  return rangeOf(place.scope.file, node);
}

/**
 * Returns how error messages refer to the type at a site: the name of the user's own type, followed
 * by the properties that lead from that type to the site.
 */
export function nameOf(start: Site): string {
  const siteChain = siteChainFrom(start);
  const index = Math.max(
    0,
    siteChain.findIndex(({ place }) => isHandwritten(place.scope.file)),
  );
  const sites = siteChain.slice(0, index + 1).reverse();
  const enclosingNodes = sites.map(({ node, place }) => nodesAround(place.scope.file, node.start));
  const properties = new Set(enclosingNodes.flatMap((nodes) => nodes.findLast(isProperty) ?? []));
  const [own = []] = enclosingNodes;
  const owner = own.some(isProperty)
    ? own.find((node) => node.type === 'TSInterfaceDeclaration' || node.type === 'TSTypeAliasDeclaration')
    : undefined;
  return [
    owner?.id.name ?? subjectOf(sites[0] as Site),
    ...[...properties].flatMap((one) => propertyNameOf(one) ?? []),
  ].join('.');
}

/**
 * Returns the name of the alias that a site defines, or else of what it is derived from, such as
 * `Product` in `z.infer<typeof Product>`.
 */
function subjectOf({ node, place }: Site): string {
  const sourceText = place.scope.file.source.text.slice(node.start, node.end);
  const [, subject] =
    /\btypeof\s+([\w$]+(?:\.\w+)*)/u.exec(sourceText) ??
    /<\s*([\w$.]+)\s*[,>[]/u.exec(sourceText) ??
    /^([\w$.]+)/u.exec(sourceText) ??
    [];
  return place.naming?.declaration.name ?? subject ?? place.inlineName;
}

function siteChainFrom(start: Site): readonly Site[] {
  const sites: Site[] = [];
  for (let site: Site | undefined = start; site !== undefined; site = site.outer) sites.push(site);
  return sites;
}

function isDerived(site: Site): boolean {
  const node = syntaxOf(site);
  return DERIVING_SYNTAX.has(node.type) || ('typeArguments' in node && Boolean(node.typeArguments));
}

/**
 * Whether a site is only an operand, so that the compiler should evaluate the enclosing site
 * instead. There are two cases:
 * - `typeof schema`, as in `z.infer<typeof schema>`, is not a data type by itself.
 * - `T` in `keyof T` would lose information, because the generator's model of an object cannot tell
 *   the key `200` from `'200'`.
 */
function isOperand(site: Site, outer: Site | undefined): boolean {
  if (outer === undefined || !isDerived(outer) || outer.place.scope !== site.place.scope) return false;
  const [node, outerSyntax] = [syntaxOf(site), syntaxOf(outer)];
  if (node.start < outerSyntax.start || node.end > outerSyntax.end) return false;
  return (
    (outerSyntax.type === 'TSTypeOperator' && outerSyntax.operator === 'keyof') ||
    (node.type === 'TSTypeQuery' && node.exprName.type === 'Identifier')
  );
}

/**
 * Whether a site exists in the source text. The generator builds synthetic syntax for the types of
 * constants, and the compiler cannot be asked about that.
 */
function isWrittenInSource({ node }: Site): boolean {
  return !('isSynthetic' in node);
}

/**
 * Whether the user presumably wrote a file. Code generators such as Prisma write declaration files,
 * or files with `@ts-nocheck`.
 */
export function isHandwritten({ isInput, isInstalled, isAmbient, comments }: DefinitionFile): boolean {
  return (
    isInput || !(isInstalled || isAmbient || comments.some(({ value }) => value.trimStart().startsWith('@ts-nocheck')))
  );
}

function syntaxOf({ node }: Site): Node {
  return node as Node;
}

const DERIVING_SYNTAX: ReadonlySet<string> = new Set([
  'TSIndexedAccessType',
  'TSTypeOperator',
  'TSIntersectionType',
  'TSTypeQuery',
]);
