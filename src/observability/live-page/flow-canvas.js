/** @import { Route } from './routes.js' */
import { callsOf } from './routes.js';

/**
 * An animated dot that travels along a line. It represents one call, or several at high rates.
 *
 * @typedef {object} Dot
 * @property {number} at the distance that the dot has travelled, in pixels
 * @property {number} side the dot's offset across the width of the line, from -1 to 1
 * @property {boolean} isFailed
 */
import { FAILING_SHARE } from './states.js';

/**
 * The current state of a drawn line. When its route changes, the line moves smoothly to the new
 * position and thickness.
 *
 * @typedef {object} Line
 * @property {Route} route
 * @property {Float32Array} points
 * @property {number} thickness
 * @property {number} dueMs the time until the next dot starts
 * @property {Dot[]} dots
 */

/**
 * Draws the lines between nodes, and dots that move along them at the pace of the calls. The dots
 * have a canvas of their own, so that the lines are drawn only when they change.
 */
export class FlowCanvas {
  element;
  /** @type {CanvasRenderingContext2D} */
  #lineContext;
  /** @type {CanvasRenderingContext2D} */
  #dotContext;
  /** @type {ReadonlyMap<string, Line>} */
  #lines = new Map();
  /** @type {string | undefined} */
  #highlightedId;
  #animationFrameId = 0;
  #drawnAt = 0;
  #linesDrawnAt = 0;
  #areLinesDone = false;
  #isStill = false;
  #reducedMotionQuery = matchMedia('(prefers-reduced-motion: reduce)');

  /** @param {HTMLElement} element contains two canvases, one for the lines and one for the dots */
  constructor(element) {
    const [lineContext, dotContext] = [...element.querySelectorAll('canvas')].map((canvas) => canvas.getContext('2d'));
    if (!lineContext || !dotContext) throw new Error('this browser cannot draw');
    this.element = element;
    this.#lineContext = lineContext;
    this.#dotContext = dotContext;
    for (const mediaQuery of [this.#reducedMotionQuery, matchMedia('(prefers-color-scheme: dark)')])
      mediaQuery.addEventListener('change', () => this.#redraw());
  }

  /**
   * @param {readonly Route[]} routes
   * @param {{ width: number, height: number }} size
   * @param {boolean} isStill whether to leave out the dots, which would suggest live calls
   */
  show(routes, size, isStill) {
    this.#isStill = isStill;
    for (const { canvas } of [this.#lineContext, this.#dotContext]) resizeCanvas(canvas, size);
    const previousLines = this.#lines;
    this.#lines = new Map(
      routes.map((route) => {
        const key = `${route.from}\n${route.to}`;
        const lineState = previousLines.get(key) ?? { thickness: 0, dueMs: 1_000 * Math.random(), dots: [] };
        const points =
          'points' in lineState && lineState.points.length === route.points.length
            ? lineState.points
            : route.points.slice();
        return [key, { ...lineState, route, points }];
      }),
    );
    this.#redraw();
  }

  /**
   * Highlights the lines of one box by fading all other lines. A box without lines fades nothing.
   *
   * @param {string | undefined} id
   */
  highlight(id) {
    const hasLines = [...this.#lines.values()].some(({ route }) => route.from === id || route.to === id);
    this.#highlightedId = hasLines ? id : undefined;
    this.#redraw();
  }

  #redraw() {
    this.#areLinesDone = false;
    if (this.#animationFrameId === 0) this.#animationFrameId = requestAnimationFrame((now) => this.#draw(now));
  }

  /** @param {number} now */
  #draw(now) {
    this.#animationFrameId = 0;
    const isMotionReduced = this.#isStill || this.#reducedMotionQuery.matches;
    if (!this.#areLinesDone && (isMotionReduced || now - this.#linesDrawnAt > LINE_REDRAW_INTERVAL_MS)) {
      const elapsedMs = isMotionReduced ? Number.POSITIVE_INFINITY : now - this.#linesDrawnAt;
      this.#linesDrawnAt = now;
      this.#drawLines(elapsedMs);
    }
    this.#drawDots(isMotionReduced ? undefined : Math.min(now - this.#drawnAt, 100));
    this.#drawnAt = now;
    const isAnimating = !isMotionReduced && this.#lines.size > 0;
    if (isAnimating || !this.#areLinesDone) this.#animationFrameId = requestAnimationFrame((next) => this.#draw(next));
  }

  /** @param {number} elapsedMs */
  #drawLines(elapsedMs) {
    const { calls, failures } = clearCanvas(this.#lineContext);
    const context = this.#lineContext;
    const easingFraction = 1 - Math.exp(-elapsedMs / 180);
    this.#areLinesDone = true;
    for (const line of this.#lines.values()) {
      if (moveTowardsRoute(line, easingFraction)) this.#areLinesDone = false;
      const isFailing = line.route.faultShare >= FAILING_SHARE;
      context.globalAlpha = this.#isFaded(line.route) ? 0.06 : isFailing ? 0.45 : 0.2;
      context.strokeStyle = isFailing ? failures : calls;
      context.lineWidth = line.thickness;
      context.beginPath();
      for (let i = 0; i < line.points.length; i += 2) context.lineTo(line.points[i] ?? 0, line.points[i + 1] ?? 0);
      context.stroke();
    }
  }

  /** @param {number | undefined} elapsedMs undefined if nothing may move */
  #drawDots(elapsedMs) {
    const { calls, failures } = clearCanvas(this.#dotContext);
    if (elapsedMs === undefined) return;
    const context = this.#dotContext;
    for (const line of this.#lines.values()) moveDots(line, elapsedMs);
    for (const isFaded of [false, true])
      for (const isFailed of [false, true]) {
        context.globalAlpha = isFaded ? 0.15 : 1;
        context.fillStyle = isFailed ? failures : calls;
        context.beginPath();
        for (const line of this.#lines.values())
          if (this.#isFaded(line.route) === isFaded)
            for (const dot of line.dots) if (dot.isFailed === isFailed) addDot(context, line, dot);
        context.fill();
      }
  }

  /** @param {Route} route */
  #isFaded({ from, to }) {
    return this.#highlightedId !== undefined && this.#highlightedId !== from && this.#highlightedId !== to;
  }
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {{ width: number, height: number }} size
 */
function resizeCanvas(canvas, { width, height }) {
  const [pixelWidth, pixelHeight] = [Math.round(width * devicePixelRatio), Math.round(height * devicePixelRatio)];
  if (canvas.width === pixelWidth && canvas.height === pixelHeight) return;
  Object.assign(canvas, { width: pixelWidth, height: pixelHeight });
  Object.assign(canvas.style, { width: `${width}px`, height: `${height}px` });
}

/**
 * Clears a canvas, and returns the colors of the page's current light or dark theme.
 *
 * @param {CanvasRenderingContext2D} context
 */
function clearCanvas(context) {
  const { canvas } = context;
  const style = getComputedStyle(canvas);
  context.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0);
  context.clearRect(0, 0, canvas.width, canvas.height);
  return { calls: style.getPropertyValue('--calls'), failures: style.getPropertyValue('--bad') };
}

/**
 * Moves a line towards its route by a `fraction` of the remaining distance. Returns whether the
 * line still has to move further.
 *
 * @param {Line} line
 * @param {number} fraction
 */
function moveTowardsRoute(line, fraction) {
  const { points, route } = line;
  let distance = Math.abs(route.thickness - line.thickness);
  line.thickness += (route.thickness - line.thickness) * fraction;
  for (let i = 0; i < points.length; i++) {
    const coordinateDelta = (route.points[i] ?? 0) - (points[i] ?? 0);
    distance = Math.max(distance, Math.abs(coordinateDelta));
    points[i] = (points[i] ?? 0) + coordinateDelta * fraction;
  }
  return distance * (1 - fraction) > 0.1;
}

/**
 * @param {Line} line
 * @param {number} elapsedMs
 */
function moveDots(line, elapsedMs) {
  const { route, dots } = line;
  if (route.isPast) {
    line.dots = [];
    return;
  }
  for (const dot of dots) dot.at += elapsedMs * DOT_PIXELS_PER_MS;
  for (
    line.dueMs -= elapsedMs;
    line.dueMs <= 0;
    line.dueMs += (1_000 * (0.4 + 1.2 * Math.random())) / dotsPerSecond(callsOf(route))
  )
    dots.push({ at: 0, side: 2 * Math.random() - 1, isFailed: Math.random() < route.faultShare });
}

/**
 * Adds a dot to the canvas path at its current position, or removes the dot if it has reached the
 * end of its line.
 *
 * @param {CanvasRenderingContext2D} context
 * @param {Line} line
 * @param {Dot} dot
 */
function addDot(context, line, dot) {
  const { points, thickness } = line;
  const sideOffset = dot.side * Math.max(0, thickness / 2 - DOT_RADIUS);
  let distanceLeft = dot.at;
  for (let i = 2; i < points.length; i += 2) {
    const [x, y] = [points[i - 2] ?? 0, points[i - 1] ?? 0];
    const [dx, dy] = [(points[i] ?? 0) - x, (points[i + 1] ?? 0) - y];
    const segmentLength = Math.hypot(dx, dy);
    if (distanceLeft <= segmentLength && segmentLength > 0) {
      const [centerX, centerY] = [
        x + (dx * distanceLeft - dy * sideOffset) / segmentLength,
        y + (dy * distanceLeft + dx * sideOffset) / segmentLength,
      ];
      context.moveTo(centerX + DOT_RADIUS, centerY);
      context.arc(centerX, centerY, DOT_RADIUS, 0, 2 * Math.PI);
      return;
    }
    distanceLeft -= segmentLength;
  }
  line.dots = line.dots.filter((other) => other !== dot);
}

/**
 * Returns how many dots start on a line each second. At low rates there is one dot per call. Beyond
 * that the number grows logarithmically, so that the dots stay distinct.
 *
 * @param {number} calls the number of calls per second
 */
function dotsPerSecond(calls) {
  // Clamp the rate, because a node may report any number. A negative or infinite rate would make
  // the loop that adds dots run forever.
  return 3 * Math.log1p(Math.min(Math.max(calls, 0), 1e9) / 3);
}

const DOT_RADIUS = 2.1;
/** The speed of the dots, in pixels per millisecond. */
const DOT_PIXELS_PER_MS = 0.15;
const LINE_REDRAW_INTERVAL_MS = 50;
