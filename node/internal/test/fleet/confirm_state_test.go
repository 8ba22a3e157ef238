package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// A delayed flush takes effect on a node at the first exchange of flush states that begins after its due time. Until
// then the replicas answer in the old era, so a request must wait for that exchange. Between healthy nodes the gap is
// one round trip, which random plans rarely hit. These stories put a get into it.

var errFlushedValue = errors.New("a get returned a value after its flush was due")

func withoutClients(p *Plan) { p.Quiet = true }

// getFlushed reads a key whose flush is due, and expects a miss.
func (c *client) getFlushed() error {
	reply, err := c.ask("get " + keyName(0))
	if strings.HasPrefix(reply, "VALUE") {
		return fmt.Errorf("%w, through %s", errFlushedValue, c.via)
	}
	return err
}

// getBeforeTheExchange stalls all links across the due time. The get and the exchanges then arrive together, and the
// replicas answer the get before any exchange has its reply.
func (e *episode) getBeforeTheExchange() error {
	const delay, margin = 10 * time.Second, 100 * time.Millisecond
	m := e.all()
	e.setAll(m[0])
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(m[0])
	c.flush(delay)
	e.sleep(delay - margin)
	time.AfterFunc(3*margin, e.split(m[:1]))
	time.AfterFunc(3*margin, e.split(m[1:2]))
	e.sleep(2 * margin)
	return c.getFlushed()
}

func TestGetAwaitsAFlushThatIsDue(t *testing.T) {
	tell(t, withoutClients, (*episode).getBeforeTheExchange)
}

func TestMutantServesBeforeAFlushThatIsDue(t *testing.T) {
	catch(t, errFlushedValue.Error(), withoutClients, (*episode).getBeforeTheExchange, "keyspace.ConfirmState")
}

// getBeforeTheNews reads through a node that was cut off just before a flush with the shortest delay. The other two
// lose each other before they can run it, and all links return once the get is under way.
func (e *episode) getBeforeTheNews() error {
	const margin = 100 * time.Millisecond
	m := e.all()
	e.setAll(m[0])
	e.sleep(3 * time.Second)
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(m[2])
	healReader := e.split(m[2:])
	e.flushThrough(m[0], time.Second)
	healOthers := e.split(m[:1])
	e.sleep(time.Second + margin)
	time.AfterFunc(margin, healReader)
	time.AfterFunc(margin, healOthers)
	return c.getFlushed()
}

func TestGetAwaitsAFlushThatItsNodeHasMissed(t *testing.T) {
	tell(t, withoutClients, (*episode).getBeforeTheNews)
}

func TestMutantTrustsAnOldExchange(t *testing.T) {
	catch(t, errFlushedValue.Error(), withoutClients, (*episode).getBeforeTheNews, "keyspace.ShortTrust")
}
