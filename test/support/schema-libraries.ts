// Stand-ins for schemas of yup and TypeBox, with the members that RpcNet reads. They accept any value.
const validate = (value) => ({ value });

/** A schema as TypeMap compiles it from a TypeBox type. */
export const typeBox = (schema) => ({
  '~standard': { version: 1, vendor: '@sinclair/typemap', validate, __check: { schema } },
});

/** A type of TypeBox 1 in an adapter that returns the type as its JSON Schema. */
export const typeBox1 = (schema, vendor = 'typebox') => ({
  '~standard': { version: 1, vendor, validate, jsonSchema: { input: () => schema, output: () => schema } },
});

/** A yup schema with these members, such as `fields` or `innerType`. */
export function yup(members = {}) {
  const schema = { '~standard': { version: 1, vendor: 'yup', validate }, resolve: () => schema, ...members };
  return schema;
}
