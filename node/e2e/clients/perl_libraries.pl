#!/usr/bin/perl
# Runs Perl's clients. Each writes through the first node and reads through all of them.

use strict;
use warnings;

use Cache::Memcached;
use Cache::Memcached::Fast;
use Memcached::libmemcached qw(MEMCACHED_BEHAVIOR_BINARY_PROTOCOL);
use Test::More;

sub libmemcached {
    my ( $binary, @servers ) = @_;
    my $client = Memcached::libmemcached->new;
    $client->memcached_behavior_set( MEMCACHED_BEHAVIOR_BINARY_PROTOCOL, $binary );
    $client->memcached_server_add( split /:/x ) for @servers;
    return $client;
}

my $bytes = "\0\r\nEND\r\n" x 10_000;

for my $class (qw(Cache::Memcached Cache::Memcached::Fast)) {
    my %timeout = ( $class =~ /Fast/x ? 'io_timeout' : 'select_timeout' => 10, connect_timeout => 10 );
    my ( $writer, $reader ) = map { $class->new( { servers => $_, %timeout } ) } [ $ARGV[0] ], \@ARGV;
    my %values = ( "$class-bytes" => $bytes, "$class-hash" => { a => 1 } );
    my $stored = grep { $writer->set( $_, $values{$_}, 100 ) } keys %values;
    subtest "$class text" => sub {
        is $stored, 2, 'set';
        is_deeply $reader->get_multi( keys %values, 'missing' ), \%values, 'get';
        ok $writer->add( $class, 4 ) && !$reader->add( $class, 2 ) && $reader->append( $class, 1 ), 'add and append';
        is $writer->incr( $class, 2 ), 43, 'incr';
        ok $writer->delete($class) && !defined $reader->get($class), 'delete';
        done_testing;
    };
}

for my $protocol (qw(text binary)) {
    my ( $writer, $reader ) = map { libmemcached( $protocol eq 'binary' ? 1 : 0, @{$_} ) } [ $ARGV[0] ], \@ARGV;
    my $key = "perl-libmemcached-$protocol";
    subtest "Memcached::libmemcached $protocol" => sub {
        ok $writer->memcached_set( $key, $bytes ), 'set';
        is_deeply $reader->get_multi( $key, 'missing' ), { $key => $bytes }, 'get';
        ok $reader->memcached_replace( $key, 41 ) && $writer->memcached_increment( $key, 2, my $number = 0 ), 'incr';
        is $reader->memcached_get($key), 43, 'count';
        ok $writer->memcached_delete($key) && !defined $reader->memcached_get($key), 'delete';
        done_testing;
    };
}

done_testing;
