#!/usr/bin/perl
# Runs commands with one of Perl's clients; see rig/probes.go. Arguments: the client's class, and its protocol.

use strict;
use warnings;

use Cache::Memcached;
use Cache::Memcached::Fast;
use IO::Handle;
use Memcached::libmemcached qw(MEMCACHED_BEHAVIOR_BINARY_PROTOCOL MEMCACHED_BEHAVIOR_POLL_TIMEOUT);

my ( $class, $protocol ) = @ARGV;
my $libmemcached = $class eq 'Memcached::libmemcached';
my %clients;

sub new_client {
    my ( $server, $timeout ) = @_;
    if ( !$libmemcached ) {
        Cache::Memcached->forget_dead_hosts;    # the list is shared by all clients
        my $option = $class =~ /Fast/x ? 'io_timeout' : 'select_timeout';
        my %timeouts = $timeout ? ( $option => $timeout, connect_timeout => $timeout ) : ();
        return $class->new( { servers => [$server], %timeouts } );
    }
    my $client = $class->new;
    $client->memcached_behavior_set( MEMCACHED_BEHAVIOR_BINARY_PROTOCOL, $protocol eq 'binary' ? 1 : 0 );
    $client->memcached_behavior_set( MEMCACHED_BEHAVIOR_POLL_TIMEOUT,    $timeout * 1000 ) if $timeout;
    $client->memcached_server_add( split /:/x, $server );
    return $client;
}

sub run {
    my ( $verb, $key, @args ) = @_;
    if ( $verb eq 'open' ) {
        $clients{$key} = new_client(@args);
        return "ok $key";
    }
    my $client = $clients{$key};
    if ( $verb eq 'set' ) {
        my $stored = $libmemcached ? $client->memcached_set( $key, @args ) : $client->set( $key, @args );
        return $stored ? 'stored' : 'error false';
    }
    if ( $verb eq 'flush' ) {
        my $done = $libmemcached ? $client->memcached_flush(0) : $client->flush_all;
        ($done) = values %{$done} if ref $done;    # a result for each server
        return $done ? 'ok' : 'error false';
    }
    my $get   = $libmemcached  ? 'memcached_get'     : 'get';
    my $value = $verb eq 'get' ? $client->$get($key) : $client->get_multi($key)->{$key};
    return "hit $value" if defined $value;
    my $status = $libmemcached ? $client->errstr : 'NOT FOUND';
    return $status =~ /^(?:NOT[ ]FOUND|SUCCESS|SERVER[ ]END)/x ? 'miss' : "error $status";
}

STDOUT->autoflush;
while ( my $line = STDIN->getline ) {
    print run( split q{ }, $line ) =~ tr/\r\n/  /r, "\n";
}
