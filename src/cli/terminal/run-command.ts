import { type Command, CommanderError } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { withoutKeys } from '../../base/errors/secrets.ts';
import { VERSION } from '../../base/util/version.ts';
import { printable } from '../../codegen/sources/diagnostic.ts';
import { jsonText } from './screen.ts';

/** The functions through which a command prints to standard output and standard error. */
export interface CommandOutput {
  readonly print: (line: string) => void;
  readonly printError: (line: string) => void;
}

/**
 * Runs a command and returns its exit code. The code is 0 on success. It is 1 if the command found
 * a problem that it checks for, such as an error in a definition. It is 2 if the command could not
 * do its work, for example because the command line is wrong or a file cannot be written.
 */
export async function runCommand(
  command: Command,
  args: readonly string[],
  { print, printError }: CommandOutput,
): Promise<number> {
  const output: CommandOutput = { print, printError: (line) => printError(withoutKeys(line, args)) };
  const printUsageError = (text: string): void =>
    output.printError(`${withoutFlagValue(text).trim().replaceAll('\n', ' ')}; see ${command.name()} --help`);
  command.version(VERSION, '-V, --version', 'print the version');
  for (const each of withSubcommands(command)) {
    each
      .helpOption('-h, --help', 'print this help')
      .configureHelp({ subcommandTerm: (subcommand) => subcommand.name() })
      .exitOverride()
      .configureOutput({ writeOut: (text) => output.print(text.trimEnd()), outputError: printUsageError });
  }
  try {
    if (args.length === 0 && command.commands.length > 0) command.help();
    await command.parseAsync(args, { from: 'user' });
    return 0;
  } catch (error) {
    // Commander has already printed the help, the version or the usage error.
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2;
    if (error instanceof ProblemFound) return 1;
    printFailure(RpcError.from(error), args.includes('--json'), output);
    return 2;
  }
}

/**
 * Thrown by a command that ran correctly but found a problem, which it has already printed. The
 * exit code is then 1.
 */
export class ProblemFound extends Error {
  override readonly name = 'ProblemFound';
}

/** Prints an error as text, or as one line of JSON. */
export function printFailure(error: RpcError, isJson: boolean, { printError }: CommandOutput): void {
  const { code, message, details } = error;
  printError(isJson ? jsonText({ error: { code, message, details } }) : printable(failureText(error)));
}

/**
 * Removes the value from Commander's error about an unknown option. Commander would otherwise print
 * all of an argument such as `--api-key=SECRET`.
 */
function withoutFlagValue(usageError: string): string {
  return usageError.replace(/^(error: unknown option '--[^=']+)=.*'/su, "$1'");
}

function withSubcommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(withSubcommands)];
}

/**
 * Formats the error that stopped a command. An `INTERNAL` error with a cause indicates a bug, so
 * the text then includes the stack trace.
 */
export function failureText({ code, message, cause }: RpcError): string {
  return code === 'INTERNAL' && cause instanceof Error
    ? `internal error: ${cause.stack ?? message}`
    : `error: ${message}`;
}
