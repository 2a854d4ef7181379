// Stand-ins for schemas of yup and TypeMap, with the members that RpcNet reads. They accept any value.
const validate = (value) => ({ value });

/** A schema as TypeMap compiles it from a TypeBox type. */
export const typeBox = (schema) => ({
  '~standard': { version: 1, vendor: '@sinclair/typemap', validate, __check: { schema } },
});

/** A yup schema with these members, such as `fields` or `innerType`. */
export function yup(members = {}) {
  const schema = { '~standard': { version: 1, vendor: 'yup', validate }, resolve: () => schema, ...members };
  return schema;
}
