import type { Node } from 'oxc-parser';
import { type DefinitionFile, rangeOf } from '../definition-files.ts';
import type { SourceRange } from '../diagnostic.ts';
import type { TypeAt } from '../lower/lower-type.ts';
import { isProperty, nodesAround, propertyNameOf } from './find-declaration.ts';

/**
 * A type without type parameters in scope, which the compiler can therefore evaluate, and the one
 * that led to it.
 */
export interface Site extends TypeAt {
  readonly outer: Site | undefined;
}

/**
 * The sites to ask the compiler for after a refusal, the smallest first: its own, and those around
 * it that derive one type from another.
 */
export function candidatesFrom(start: Site): readonly Site[] {
  const sites = chainFrom(start).filter((site) => isWritten(site) && syntaxOf(site).type !== 'TSParenthesizedType');
  return sites.filter((site, index) => (index === 0 || isDerived(site)) && !isOperand(site, sites[index + 1]));
}

/** Where to report a problem of a site: in the nearest file that the user writes by hand. */
export function userRangeOf(start: Site): SourceRange {
  const { node, place } = chainFrom(start).find((site) => isHandwritten(site.place.scope.file)) ?? start;
  return rangeOf(place.scope.file, node);
}

/**
 * How messages name the type of a site: the user's name for it, and the properties that lead from
 * there to the site.
 */
export function nameOf(start: Site): string {
  const chain = chainFrom(start);
  const index = Math.max(
    0,
    chain.findIndex(({ place }) => isHandwritten(place.scope.file)),
  );
  const sites = chain.slice(0, index + 1).reverse();
  const around = sites.map(({ node, place }) => nodesAround(place.scope.file, node.start));
  const properties = new Set(around.flatMap((nodes) => nodes.findLast(isProperty) ?? []));
  const [own = []] = around;
  const owner = own.some(isProperty)
    ? own.find((node) => node.type === 'TSInterfaceDeclaration' || node.type === 'TSTypeAliasDeclaration')
    : undefined;
  return [
    owner?.id.name ?? subjectOf(sites[0] as Site),
    ...[...properties].flatMap((one) => propertyNameOf(one) ?? []),
  ].join('.');
}

/** The alias of a site, or what it is made from, such as `Product` in `z.infer<typeof Product>`. */
function subjectOf({ node, place }: Site): string {
  const text = place.scope.file.source.text.slice(node.start, node.end);
  const [, subject] =
    /\btypeof\s+([\w$]+(?:\.\w+)*)/u.exec(text) ??
    /<\s*([\w$.]+)\s*[,>[]/u.exec(text) ??
    /^([\w$.]+)/u.exec(text) ??
    [];
  return place.naming?.declaration.name ?? subject ?? place.inlineName;
}

function chainFrom(start: Site): readonly Site[] {
  const sites: Site[] = [];
  for (let site: Site | undefined = start; site !== undefined; site = site.outer) sites.push(site);
  return sites;
}

function isDerived(site: Site): boolean {
  const node = syntaxOf(site);
  return DERIVING_SYNTAX.has(node.type) || ('typeArguments' in node && Boolean(node.typeArguments));
}

/**
 * Whether only the site around is of interest: `typeof schema` is no data, and the model of an
 * object does not tell `200` from `'200'`.
 */
function isOperand(site: Site, outer: Site | undefined): boolean {
  if (outer === undefined || !isDerived(outer) || outer.place.scope !== site.place.scope) return false;
  const [node, around] = [syntaxOf(site), syntaxOf(outer)];
  if (node.start < around.start || node.end > around.end) return false;
  return (
    (around.type === 'TSTypeOperator' && around.operator === 'keyof') ||
    (node.type === 'TSTypeQuery' && node.exprName.type === 'Identifier')
  );
}

/** The generator makes up syntax for the type of a constant, which the compiler does not have. */
function isWritten({ node }: Site): boolean {
  return !('isSynthetic' in node);
}

/** Tools such as Prisma write declaration files, or turn the checks off. */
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
