import { join } from 'node:path';
import ts from 'typescript-6';

/**
 * Lists the optional properties that refuse `undefined` in the parameters of these modules' exports, as `function: parameter.property`.
 * Objects with a required method do not count, because they are parts and not options.
 */
export function strictOptions(root, files) {
  const options = { strict: true, exactOptionalPropertyTypes: true, module: ts.ModuleKind.NodeNext, types: ['node'] };
  const paths = files.map((file) => join(root, file));
  const program = ts.createProgram(paths, options);
  const checker = program.getTypeChecker();
  const found = new Set();
  const isOwn = ({ declarations = [] }) =>
    declarations.some((node) => !node.getSourceFile().fileName.includes('/node_modules/'));
  const isOptional = ({ flags }) => (flags & ts.SymbolFlags.Optional) !== 0;
  const membersOf = (type) => type.getProperties().filter(isOwn);
  const alternatives = (type) => (type.isUnion() ? type.types : [type]);

  function visitValue(path, given) {
    for (const type of alternatives(checker.getBaseConstraintOfType(given) ?? given)) {
      if (checker.isArrayType(type)) visitValue(path, checker.getTypeArguments(type)[0]);
      const members = path.split('.').length > 6 ? [] : membersOf(type);
      if (members.some((symbol) => !isOptional(symbol) && symbol.flags & ts.SymbolFlags.Method)) continue;
      for (const symbol of members) {
        const inner = checker.getTypeOfSymbol(symbol);
        const accepts = inner.flags & ts.TypeFlags.Unknown || alternatives(inner).includes(checker.getUndefinedType());
        if (isOptional(symbol) && !accepts) found.add(`${path}.${symbol.name}`);
        if (symbol.name !== 'method') visitValue(`${path}.${symbol.name}`, inner);
      }
    }
  }
  function visitFunction(name, type) {
    for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()])
      for (const parameter of signature.parameters)
        if (parameter.name !== 'method') visitValue(`${name}: ${parameter.name}`, checker.getTypeOfSymbol(parameter));
  }
  for (const path of paths)
    for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(path)))) {
      const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      for (const type of [checker.getTypeOfSymbol(symbol), checker.getDeclaredTypeOfSymbol(symbol)]) {
        visitFunction(exported.name, type);
        for (const member of membersOf(type))
          visitFunction(`${exported.name}.${member.name}`, checker.getTypeOfSymbol(member));
      }
    }
  return [...found];
}
