import { formatDiagnostic, generate } from '../../src/codegen.ts';

/** Generates code into `generated` in a folder of the benchmark: with the generator of this checkout, for the library of this checkout. */
export async function generateService(input: string, folder: string): Promise<void> {
  const { diagnostics } = await generate({
    input,
    output: 'generated',
    cwd: folder,
    runtimeModule: '../../../../src/generated.ts',
    libraryModule: '../../src/index.ts',
  });
  for (const diagnostic of diagnostics) console.error(formatDiagnostic(diagnostic));
  if (diagnostics.length > 0) process.exit(1);
}
