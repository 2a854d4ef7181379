import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { AnySignal } from '../../base/util/abort.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { ClientCalls } from '../engine/client-calls.ts';
import type { AnyMethod } from '../wire/method.ts';
import { layoutMethod, type ServedLayout } from '../wire/method-layout.ts';
import { abortError, type CallHolder, UnaryCall } from './outgoing-call.ts';

/** How long a call waits before it can be sent. */
export interface WaitLimit {
  /** On the monotonic clock; Infinity is no deadline. */
  readonly deadlineAt: number;
  readonly signal: AnySignal | undefined;
}

/**
 * Asks servers for the layout of methods whose fingerprints differ, once for each connection and
 * method however many calls wait for it. The response goes to the connection, which then lets the
 * calls through or says what differs.
 */
export class LayoutComparisons {
  readonly #clock: Clock;
  /** The client that the questions belong to: they end with it. */
  readonly #holder: CallHolder;
  readonly #underWay = new WeakMap<ClientCalls, Map<AnyMethod, Promise<void>>>();

  constructor(clock: Clock, holder: CallHolder) {
    this.#clock = clock;
    this.#holder = holder;
  }

  /**
   * Resolves when the connection knows whether it can call the method, or is lost.
   * @throws RpcError (not taken) when the server does not answer, the time is up or the signal
   * aborts.
   */
  async compare(connection: ClientCalls, method: AnyMethod, { deadlineAt, signal }: WaitLimit): Promise<void> {
    const clock = this.#clock;
    const outcome = await waitFor(this.#question(connection, method), { clock, signal, ms: deadlineAt - clock.now() });
    if (outcome === 'aborted') throw abortError(method.name, signal as AnySignal);
    if (outcome === 'done') return;
    const text = `The time for ${method.name} was up before its definition was compared with the server's`;
    throw new RpcError('DEADLINE_EXCEEDED', text, { notTaken: true });
  }

  #question(connection: ClientCalls, method: AnyMethod): Promise<void> {
    let questions = this.#underWay.get(connection);
    if (questions === undefined) {
      questions = new Map();
      this.#underWay.set(connection, questions);
    }
    let question = questions.get(method);
    if (question === undefined) {
      question = this.#ask(connection, method).finally(() => this.#underWay.get(connection)?.delete(method));
      questions.set(method, question);
    }
    return question;
  }

  async #ask(connection: ClientCalls, method: AnyMethod): Promise<void> {
    try {
      const layout = await new UnaryCall(layoutMethod, method.name, {}).run(
        this.#holder,
        connection,
        ANSWER_TIMEOUT_MS,
      );
      connection.learnLayout(method, layout as ServedLayout | undefined);
    } catch (thrown) {
      const error = RpcError.from(thrown);
      // A server that knows no layouts: the fingerprints are all there is.
      if (error.code === 'UNIMPLEMENTED') return connection.learnLayout(method, undefined);
      // The next connection is asked again.
      if (error.code === 'UNAVAILABLE' && !connection.isUsable) return;
      const text = `${method.name} could not be compared with its definition at ${connection.address}: ${error.message}`;
      // The call itself may have time left for another server.
      throw new RpcError(error.code === 'DEADLINE_EXCEEDED' ? 'UNAVAILABLE' : error.code, text, {
        notTaken: true,
        cause: error,
      });
    }
  }
}

/** A server answers at once: what it tells was made when its code was generated. */
const ANSWER_TIMEOUT_MS = 10_000;
