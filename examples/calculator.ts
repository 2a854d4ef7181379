/** The errors of a service have types, too: the client can see why a calculation failed. */
import { createDevelopmentCertificates, Server } from 'rpcnet';
import {
  CalculatorClient,
  calculatorError,
  calculatorService,
  isCalculatorError,
} from './generated/calculator/index.ts';

const { ca, node } = await createDevelopmentCertificates();
await using server = new Server(node).register(
  calculatorService({
    divide(dividend, divisor) {
      if (divisor === 0) throw calculatorError.divisionByZero();
      return dividend / divisor;
    },
    squareRoot(value) {
      if (value < 0) throw calculatorError.negativeRoot({ value });
      return Math.sqrt(value);
    },
  }),
);
await using calculator = await CalculatorClient.connect(await server.listen('127.0.0.1:0'), { ca: ca.cert });

await show('22 / 7', () => calculator.divide(22, 7));
await show('1 / 0', () => calculator.divide(1, 0));
await show('√-4', () => calculator.squareRoot(-4));

async function show(formula: string, calculate: () => Promise<number>): Promise<void> {
  try {
    console.log(`${formula} = ${await calculate()}`);
  } catch (error) {
    // Other errors, such as a lost connection, are not the calculator's.
    if (!isCalculatorError(error)) throw error;
    const { details } = error;
    if (details.kind === 'negativeRoot') console.log(`${formula}: ${details.value} has no real root`);
    else console.log(`${formula}: cannot divide by zero`);
  }
}
