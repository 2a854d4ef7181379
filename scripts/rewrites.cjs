// Changes built JavaScript by way of its syntax tree, so that strings and comments that look like
// code stay as they are. A rewrite takes a parsed file and returns edits: `{ start, end, text }`.
// This file is CommonJS so that the tests' loader, which cannot await, loads the parser only when
// it has to build.
const ts = require('typescript-6');

/** Parses `code` once, and returns it with the edits of all `rewrites`, which must not overlap. */
function rewrite(code, rewrites) {
  const options = { languageVersion: ts.ScriptTarget.Latest, jsDocParsingMode: ts.JSDocParsingMode.ParseNone };
  const file = ts.createSourceFile('bundle.js', code, options);
  const edits = rewrites.flatMap((findEdits) => findEdits(file));
  edits.sort((first, second) => first.start - second.start || first.end - second.end);
  let result = '';
  let position = 0;
  for (const { start, end, text } of edits) {
    if (start < position) throw new Error(`Expected edits that do not overlap, got two at offset ${start}`);
    result += code.slice(position, start) + text;
    position = end;
  }
  return result + code.slice(position);
}

/**
 * V8 takes a function literal that is assigned to a property for a long-lived method, and allocates
 * it in the old generation. The closure of a single call would then keep that whole call alive
 * until a full garbage collection. Class fields compile to such assignments too. A comma expression
 * hides the literal from V8's parser: `this.onEnd = (0, () => {})`.
 */
function keepClosuresYoung(file) {
  const edits = [];
  walk(file, (node) => {
    if (isAssignment(node) && ts.isPropertyAccessExpression(node.left) && ts.isArrowFunction(node.right)) {
      edits.push(insertion(node.right.getStart(file), '(0, '), insertion(node.right.end, ')'));
    }
  });
  return edits;
}

/**
 * esbuild renames a class that refers to itself: `var Client = class _Client`. Its own cure,
 * `keepNames`, costs heap, and a call for each closure. With `keepsColumns`, a space replaces the
 * underscore, so that a source map stays valid.
 */
function restoreClassNames(file, { keepsColumns = false } = {}) {
  const edits = [];
  walk(file, (node, parent) => {
    if (!ts.isClassExpression(node)) return;
    const name = assignedName(parent);
    if (name === undefined || node.name?.text !== `_${name}`) return;
    const text = keepsColumns ? ` ${name}` : name;
    walk(node, (inner, innerParent) => {
      if (!ts.isIdentifier(inner) || inner.text !== node.name.text) return;
      if (ts.isShorthandPropertyAssignment(innerParent)) {
        edits.push(insertion(inner.end, `: ${name}`));
      } else if (inner === node.name || !isPropertyName(inner, innerParent)) {
        edits.push(replacement(file, inner, text));
      }
    });
  });
  return edits;
}

/**
 * esbuild declares everything with `var`, whose value V8 does not compile into the code. Names with
 * a capital are never assigned again.
 */
function declareConstants(file) {
  const isConstant = ({ name, initializer }) =>
    ts.isIdentifier(name) && /^[A-Z]/.test(name.text) && initializer !== undefined;
  return file.statements
    .filter(
      (statement) => ts.isVariableStatement(statement) && statement.declarationList.declarations.every(isConstant),
    )
    .map((statement) => statement.getFirstToken(file))
    .filter((keyword) => keyword.kind === ts.SyntaxKind.VarKeyword)
    .map((keyword) => replacement(file, keyword, 'const'));
}

/**
 * `import` runs all lazy getters of a built-in module, and `require` does not. That of
 * `rootCertificates` alone takes 200 KB of heap, and all together twice as much.
 */
function requireBuiltins(file) {
  const edits = [];
  for (const statement of file.statements) {
    if (!ts.isImportDeclaration(statement) || !statement.moduleSpecifier.text.startsWith('node:')) continue;
    const binding = toBinding(statement.importClause, file);
    if (binding === undefined) continue;
    const prelude = edits.length === 0 ? REQUIRE_PRELUDE : '';
    const specifier = statement.moduleSpecifier.getText(file);
    edits.push(replacement(file, statement, `${prelude}const ${binding} = requireBuiltin(${specifier});`));
  }
  return edits;
}

/** Bundlers replace a `createRequire` that is imported by name. Any path will do for built-in modules. */
const REQUIRE_PRELUDE =
  'import NodeModule from "node:module"; const requireBuiltin = NodeModule.createRequire(process.execPath); ';

/** Returns `fs` for `import fs`, `{ a: b }` for `import { a as b }`, and undefined for other imports. */
function toBinding(importClause, file) {
  if (importClause === undefined) return undefined;
  const { name, namedBindings } = importClause;
  if (namedBindings === undefined) return name.text;
  if (name !== undefined || !ts.isNamedImports(namedBindings)) return undefined;
  const properties = namedBindings.elements.map((element) =>
    element.propertyName ? `${element.propertyName.getText(file)}: ${element.name.text}` : element.name.text,
  );
  return `{ ${properties.join(', ')} }`;
}

/** Removes the comment at the end of a file that names its source map, with the line break before it. */
function dropSourceMapLink(file) {
  const comments = ts.getLeadingCommentRanges(file.text, file.endOfFileToken.pos) ?? [];
  return comments
    .filter(({ pos }) => file.text.startsWith('\n//# sourceMappingURL=', pos - 1))
    .map(({ pos, end }) => ({ start: pos - 1, end, text: '' }));
}

/** Makes each `require` of a literal load the path that `pathOf` returns for it, if it returns one. */
function redirectRequires(file, pathOf) {
  const edits = [];
  walk(file, (node) => {
    if (!ts.isCallExpression(node) || !ts.isIdentifier(node.expression) || node.expression.text !== 'require') return;
    const [specifier] = node.arguments;
    if (specifier === undefined || !ts.isStringLiteral(specifier)) return;
    const path = pathOf(specifier.text);
    if (path !== undefined) edits.push(replacement(file, specifier, JSON.stringify(path)));
  });
  return edits;
}

/**
 * Inserts `statement` at the start of a declared function, on the line of its opening brace.
 *
 * @throws if the file declares no function with that name and the parameter that the statement uses.
 */
function prependToFunction(file, { name, parameter, statement }) {
  const edits = [];
  walk(file, (node) => {
    if (!ts.isFunctionDeclaration(node) || node.name?.text !== name) return;
    if (node.parameters.some((declared) => declared.name.text === parameter)) {
      edits.push(insertion(node.body.statements.pos, ` ${statement}`));
    }
  });
  if (edits.length === 0) throw new Error(`Expected a function ${name}(${parameter}) in the bundle, got none`);
  return edits;
}

/** Calls `visit` with each node below `parent`, and with that node's own parent. */
function walk(parent, visit) {
  ts.forEachChild(parent, (node) => {
    visit(node, parent);
    walk(node, visit);
  });
}

function isAssignment(node) {
  return ts.isBinaryExpression(node) && node.operatorToken.kind === ts.SyntaxKind.EqualsToken;
}

/** Returns `name` for `var name = …` and `name = …`. */
function assignedName(node) {
  if (ts.isVariableDeclaration(node) && ts.isIdentifier(node.name)) return node.name.text;
  if (isAssignment(node) && ts.isIdentifier(node.left)) return node.left.text;
  return undefined;
}

function isPropertyName(identifier, parent) {
  if (ts.isBindingElement(parent)) return parent.propertyName === identifier;
  const hasPropertyName =
    ts.isPropertyAccessExpression(parent) || ts.isClassElement(parent) || ts.isObjectLiteralElement(parent);
  return hasPropertyName && parent.name === identifier;
}

function insertion(position, text) {
  return { start: position, end: position, text };
}

function replacement(file, node, text) {
  return { start: node.getStart(file), end: node.end, text };
}

module.exports = {
  declareConstants,
  dropSourceMapLink,
  keepClosuresYoung,
  prependToFunction,
  redirectRequires,
  requireBuiltins,
  restoreClassNames,
  rewrite,
};
