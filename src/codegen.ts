/**
 * The code generator for build scripts: `generate` does what the command `rpcnet-gen` does.
 *
 * @packageDocumentation
 */
export { type CheckBreakingOptions, type CheckBreakingResult, checkBreaking } from './codegen/api/check-breaking.ts';
export {
  type GeneratorConfig,
  type LoadConfigOptions,
  type LoadedConfig,
  loadConfig,
} from './codegen/api/config-file.ts';
export { type GenerateOptions, type GenerateResult, generate } from './codegen/api/generate.ts';
export { type WatchOptions, watchDefinitions } from './codegen/api/watch.ts';
export type { ImportExtension } from './codegen/emit/file-writer.ts';
export type { ServiceChange } from './codegen/evolution/compare-services.ts';
export { type Diagnostic, type DiagnosticStyle, formatDiagnostic } from './codegen/sources/diagnostic.ts';
