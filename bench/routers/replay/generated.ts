// Invented workloads, the same for the same seed.
// docs/internals/benchmarks.md says what each stands for.
import { sum } from '../figures.ts';
import { createRandom, logNormal, type Random, TOKEN_LENGTH } from '../text.ts';
import { type Api, CHAT, MARKED_MESSAGES, MESSAGES, RESPONSES } from './apis.ts';
import {
  BLOCK_TOKENS,
  type Block,
  type ServerSettings,
  type Turn,
  toText,
  type User,
  type Workload,
} from './workload.ts';

interface Shape extends ServerSettings {
  readonly api: Api;
  readonly lastSlowdown?: number;
  readonly users: number;
  readonly turnsPerUser: number;
  readonly startWithinMs: number;
  /** Each application has its own tools, system prompt and preamble to the first question. */
  readonly apps: number;
  readonly tools: number;
  readonly systemBytes: number;
  readonly preambleBytes: number;
  /** The messages of a conversation's first request. */
  readonly firstMessages: number;
  /** These four are medians. */
  readonly firstBytes: number;
  readonly laterBytes: number;
  readonly responseBytes: number;
  readonly pauseMs: number;
  turnsPerConversation(random: Random): number;
}

const SHORT_CHAT: Shape = {
  api: CHAT,
  slots: 16,
  cacheTokens: 130_000,
  prefillMs: 0.1,
  users: 90,
  turnsPerUser: 16,
  startWithinMs: 4_000,
  apps: 1,
  tools: 0,
  systemBytes: 4_000,
  preambleBytes: 0,
  firstMessages: 1,
  firstBytes: 400,
  laterBytes: 400,
  responseBytes: 300,
  pauseMs: 1_300,
  turnsPerConversation: (random) => 2 + random() * 6,
};
const AGENT: Shape = {
  ...SHORT_CHAT,
  slots: 64,
  cacheTokens: 800_000,
  users: 32,
  turnsPerUser: 40,
  startWithinMs: 120_000,
  tools: 20,
  systemBytes: 20_000,
  preambleBytes: 3_000,
  firstBytes: 150,
  laterBytes: 7_000,
  responseBytes: 600,
  pauseMs: 2_000,
  turnsPerConversation: (random) => 10 + random() * 40,
};
const APPS: Shape = {
  ...SHORT_CHAT,
  slots: 64,
  users: 40,
  turnsPerUser: 30,
  startWithinMs: 5_000,
  apps: 80,
  systemBytes: 24_000,
  laterBytes: 0,
  pauseMs: 1_000,
  turnsPerConversation: () => 1,
};
const SHAPES: Readonly<Record<string, Shape>> = {
  'agent-chat': AGENT,
  'agent-responses': { ...AGENT, api: RESPONSES },
  'agent-messages': { ...AGENT, api: MARKED_MESSAGES },
  'apps-chat': APPS,
  'apps-messages': { ...APPS, api: MESSAGES },
  'short-chat': SHORT_CHAT,
  'one-prompt': { ...APPS, slots: 16, users: 80, turnsPerUser: 12, apps: 1, systemBytes: 60_000, firstBytes: 100 },
  window: { ...SHORT_CHAT, users: 80, turnsPerUser: 12, firstMessages: 3, turnsPerConversation: () => 1 },
  'one-slot': {
    ...SHORT_CHAT,
    slots: 1,
    cacheTokens: 16_000,
    prefillMs: 1,
    users: 5,
    turnsPerUser: 120,
    pauseMs: 3_000,
  },
  'one-slow': { ...SHORT_CHAT, slots: 4, lastSlowdown: 4, users: 18, turnsPerUser: 60 },
};

/** By name, a function that generates the workload. */
export const GENERATED: ReadonlyMap<string, (seed: number) => Workload> = new Map(
  Object.entries(SHAPES).map(([name, shape]) => [name, (seed) => generate(shape, seed)]),
);

function generate(shape: Shape, seed: number): Workload {
  const generator = new UserGenerator(shape, seed);
  const users = Array.from({ length: shape.users }, () => generator.createUser());
  return { serverCount: 4, server: shape, lastSlowdown: shape.lastSlowdown, users };
}

interface Passage {
  readonly blocks: readonly Block[];
  readonly text: string;
}

interface App {
  readonly tools: readonly Passage[];
  readonly system: Passage;
  readonly preamble: Passage;
}

const TOOL_BYTES = 2_000;
const MAX_PROMPT_BYTES = 400_000;

class UserGenerator {
  readonly #shape: Shape;
  readonly #random: Random;
  readonly #apps: readonly App[];
  #nextId: number;

  constructor(shape: Shape, seed: number) {
    this.#shape = shape;
    this.#random = createRandom(seed);
    this.#nextId = seed * 1e6;
    this.#apps = Array.from({ length: shape.apps }, () => ({
      tools: Array.from({ length: shape.tools }, () => this.#write(TOOL_BYTES)),
      system: this.#write(shape.systemBytes),
      preamble: this.#write(shape.preambleBytes),
    }));
  }

  createUser(): User {
    const { turnsPerUser, startWithinMs } = this.#shape;
    const turns: Turn[] = [];
    while (turns.length < turnsPerUser) turns.push(...this.#converse(turnsPerUser - turns.length));
    return { startMs: this.#random() * startWithinMs, turns };
  }

  *#converse(maxTurns: number): Generator<Turn> {
    const { api, apps, firstMessages, firstBytes, laterBytes, responseBytes, pauseMs, turnsPerConversation } =
      this.#shape;
    const random = this.#random;
    // The popularity of applications follows Zipf's law.
    const app = this.#apps[Math.floor((apps + 1) ** random()) - 1] as App;
    const messages = Array.from({ length: firstMessages }, () =>
      this.#write(logNormal(random, { median: firstBytes, sigma: 0.8, max: 20_000 })),
    );
    for (let left = Math.min(maxTurns, turnsPerConversation(random)); left > 0; left--) {
      const passages = [...app.tools, app.system, app.preamble, ...messages];
      if (sum(passages.map(({ text }) => text.length)) > MAX_PROMPT_BYTES) return;
      const response = this.#write(logNormal(random, { median: responseBytes, sigma: 0.8, max: 8_000 }));
      const texts = messages.map(({ text }, index) => (index === 0 ? app.preamble.text + text : text));
      const tools = app.tools.map(({ text }, index) => ({ name: `tool${index}`, description: text }));
      yield {
        api,
        prompt: passages.flatMap(({ blocks }) => blocks),
        written: response.blocks,
        outputTokens: Math.ceil(response.text.length / TOKEN_LENGTH),
        pauseMs: logNormal(random, { median: pauseMs, sigma: 1, max: 60_000 }),
        toBody: () => api.toBody({ system: app.system.text, tools: tools.length > 0 ? tools : undefined, texts }),
      };
      messages.push(response, this.#write(logNormal(random, { median: laterBytes, sigma: 1, max: 60_000 })));
    }
  }

  #write(bytes: number): Passage {
    const blocks: Block[] = [];
    for (let left = Math.ceil(bytes / TOKEN_LENGTH); left > 0; left -= BLOCK_TOKENS)
      blocks.push({ id: this.#nextId++, tokens: Math.min(BLOCK_TOKENS, left) });
    return { blocks, text: bytes === 0 ? '' : toText(this.#nextId++, bytes) };
  }
}
