// The requests and stream events of OpenAI's chat and responses APIs, and of Anthropic's messages API.
import { END_EVENTS, toEvent } from '../mock-api.ts';

export interface Api {
  readonly path: string;
  /** The member that limits the tokens of a response. */
  readonly limit: string;
  readonly tokenEvent: string;
  readonly endEvents: string;
  toBody(prompt: Prompt): object;
}

interface Prompt {
  readonly system: string | undefined;
  readonly tools?: readonly { name: string; description: string }[] | undefined;
  /** The user's and the assistant's, alternating. */
  readonly texts: readonly string[];
}

const SCHEMA = { type: 'object', properties: {} };

export const CHAT: Api = {
  path: '/v1/chat/completions',
  limit: 'max_tokens',
  tokenEvent: toEvent({ content: ' word' }),
  endEvents: END_EVENTS,
  toBody: ({ system, tools, texts }) => ({
    messages: [...(system === undefined ? [] : [{ role: 'system', content: system }]), ...toMessages(texts)],
    tools: tools?.map((tool) => ({ type: 'function', function: { ...tool, parameters: SCHEMA } })),
  }),
};

export const RESPONSES: Api = {
  path: '/v1/responses',
  limit: 'max_output_tokens',
  tokenEvent: toNamedEvent('response.output_text.delta', { delta: ' word' }),
  endEvents: toNamedEvent('response.completed', { response: {} }),
  toBody: ({ system, tools, texts }) => ({
    instructions: system,
    input: toMessages(texts),
    store: false,
    tools: tools?.map((tool) => ({ type: 'function', ...tool, parameters: SCHEMA })),
  }),
};

export const MESSAGES: Api = createMessagesApi({});
/** Marks the last message for caching, so the mark moves with every turn. */
export const MARKED_MESSAGES: Api = createMessagesApi({ cache_control: { type: 'ephemeral' } });

function createMessagesApi(mark: object): Api {
  return {
    path: '/v1/messages',
    limit: 'max_tokens',
    tokenEvent: toNamedEvent('content_block_delta', { index: 0, delta: { type: 'text_delta', text: ' word' } }),
    endEvents: toNamedEvent('message_stop', {}),
    toBody: ({ system, tools, texts }) => ({
      messages: toMessages(
        texts.map((text, index) => [{ type: 'text', text, ...(index === texts.length - 1 ? mark : {}) }]),
      ),
      system,
      tools: tools?.map((tool) => ({ ...tool, input_schema: SCHEMA })),
    }),
  };
}

function toMessages(contents: readonly unknown[]): object[] {
  return contents.map((content, index) => ({ role: index % 2 === 0 ? 'user' : 'assistant', content }));
}

function toNamedEvent(type: string, members: object): string {
  return `event: ${type}\ndata: ${JSON.stringify({ type, ...members })}\n\n`;
}
