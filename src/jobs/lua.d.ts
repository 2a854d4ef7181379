/** The bundler turns a Lua file into its text. */
declare module '*.lua' {
  const text: string;
  // biome-ignore lint/style/noDefaultExport: a text import has no other export
  export default text;
}
